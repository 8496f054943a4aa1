//! Prints the time to authorize a put, among 1,000 users that have 100 permissions each.
//!
//! `cargo run --release -p replica --example authorization`
//!
//! Times are the thread's CPU time, which other load on the machine disturbs less than the clock.

use replica::{Action, Actor, Auth, LeaseChecks, ROOT};
use rustix::time::{ClockId, clock_gettime};
use splitmix64::SplitMix64;
use store::{Command, Put, Store};
use wire::log::AuthChange;
use wire::log::auth_change::Action as Change;

const USERS: u64 = 1000;
const PERMISSIONS: u64 = 100;
const PUTS: i64 = 200_000;
const ROUNDS: u32 = 5;

fn main() {
    let (auth, store, mut random) = (users_and_roles(), Store::new(), SplitMix64::new(1));
    let mut draw = |_| {
        let name = format!("user-{:04}", random.below(USERS));
        let key = format!("{}/key", prefix(&name, random.below(PERMISSIONS))).into();
        let actor = Actor::User { name: name.into(), revision: auth.revision() };
        (actor, Command::Put(Put { key, ..Put::default() }))
    };
    let mut leases = LeaseChecks::default();
    // The first round includes merging each user's permissions, which happens at their first use.
    for round in 1..=ROUNDS {
        let puts: Vec<_> = (0..PUTS).map(&mut draw).collect();
        let start = cpu_nanos();
        for (actor, put) in &puts {
            let verdict = auth.authorize(actor, Action::Command(put), store.as_view(), &mut leases);
            assert_eq!(verdict, Ok(()));
        }
        println!("round {round}: {} ns per put", (cpu_nanos() - start) / PUTS);
    }
}

/// Returns enabled authentication in which each user has its own role, which may write prefixes.
fn users_and_roles() -> Auth {
    let mut auth = Auth::default();
    let mut apply = |action: Change, name: &str, prefix: &str| {
        let change = AuthChange {
            action: action.into(),
            user: name.into(),
            role: name.into(),
            permission_type: proto::authpb::permission::Type::Write.into(),
            key: format!("{prefix}/").into(),
            range_end: format!("{prefix}0").into(),
            ..AuthChange::default()
        };
        auth.apply(&change).expect("the change is valid");
    };
    for name in (0..USERS).map(|user| format!("user-{user:04}")).chain([ROOT.to_owned()]) {
        for action in [Change::AddUser, Change::AddRole, Change::GrantRole] {
            apply(action, &name, "");
        }
        for number in 0..PERMISSIONS {
            apply(Change::GrantPermission, &name, &prefix(&name, number));
        }
    }
    apply(Change::Enable, "", "");
    auth
}

fn prefix(user: &str, number: u64) -> String {
    format!("/tenants/{user}/service-{number:03}")
}

fn cpu_nanos() -> i64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
