//! Runs in which a seed chooses the events in the life of two clusters.

use super::entries::CONTACT_TIME;
use super::monitor::SETTLING_TIME;
use super::{Backup, Life};
use crate::cluster::{Entry, MEMBERS, SIDES, Side};
use crate::connection::Route;
use crate::faults::Fault;
use crate::host::SimHost;
use crate::machine::{Machine, Operation};
use crate::operators::Order;
use crate::source::Release;
use crate::world::{Reached, World, ms, run, seeds};
use replica::FeatureLevel;
use std::rc::Rc;
use store::{Command, Compact};
use tokio::time::{Instant, sleep};

const EPISODES: usize = 16;
/// The time after which a late request has arrived.
pub(super) const LATE_MS: u64 = 10_500;

#[test]
fn two_clusters_break_no_rule_in_any_life() {
    let mut reached = Reached::default();
    seeds(32).for_each(|seed| simulate(seed, &mut reached));
    reached.require(&[
        "switched over",
        "switched back",
        "switchover without a member of the primary",
        "request is relayed to the successor",
        "failed over",
        "takeover is refused because of another member",
        "stepped down with own writes",
        "clusters agree",
        "restored",
        "restarted",
        "token has ended",
        "green copy is current",
        "stale users are reported",
        "advice leads to a standby",
        "copy was detached",
        "trial was restored",
        "rehearsal has withdrawn",
        "rehearsal was fenced",
    ]);
}

/// Runs the seeds that have failed. A change of the calls or the entries may give a seed another life.
#[test]
fn regression_seeds_break_no_rule() {
    for seed in [
        // A restore had lost nothing, but the standby took its raised revision for a loss.
        710_000_561,
        // A restore during a copy left the standby with an obstacle that no advice removed.
        760_000_294,
        760_000_794,
        // The simulated operator had overlooked the withdrawal of a successor that was then restored.
        760_000_336,
        // A status said of shared revisions that they exist only at the fenced cluster.
        760_004_531,
        // A rule had taken the restore of an independent copy for the successor that it has replaced.
        780_000_863,
        // A rule had expected no report from a primary that still watches an earlier one's URLs.
        790_000_812,
        // The simulated operator had read the advice only during a denial of one probe.
        800_000_166,
        // A rule had ignored the claim in a backup of a promotion that `follow restart` had discarded.
        830_000_452,
        // The simulated operator had read the advice only before the retry of a failed copy.
        830_001_139,
        // A rule had forgotten the promotion of a detached copy at the other cluster's failover.
        724_724_518,
    ] {
        println!("RAFT_KV_SEED={seed} RAFT_KV_RUNS=1");
        simulate(seed, &mut Reached::default());
    }
}

fn simulate(seed: u64, reached: &mut Reached) {
    run(seed, Release::RaftKv, reached, async |world| {
        world.start_pair().await;
        for _ in 0..EPISODES {
            world.set_mishaps(world.pick(&[0, 0, 0, 0, 2, 10]));
            // Without clients, a promotion may have the revision of the one before.
            let client =
                (!world.one_in(4)).then(|| world.start_client_of_pair(world.pick(&[400, 2000])));
            world.episode().await;
            sleep(ms(world.below(world.pick(&[20, 1500, 6000])))).await;
            client.inspect(|client| client.abort());
            if world.one_in(6) {
                world.recover().await;
            }
        }
        world.recover().await;
    });
}

impl World {
    /// Starts a primary with data, and a standby that gets its source from a flag or a command.
    pub(super) async fn start_pair(self: &Rc<World>) {
        let (latest, older) = (FeatureLevel::LATEST, FeatureLevel::TIMELINES);
        let levels = if self.one_in(5) {
            self.pick(&[[older; 2], [older, latest], [latest, older]])
        } else {
            [latest; 2]
        };
        self.life.replace(Some(Life { newest: Some(Side::A), ..Life::default() }));
        for (side, level) in SIDES.into_iter().zip(levels) {
            let mut machine = Machine::new();
            machine.level = level;
            self.found_cluster(side, &machine.drawing(self.below(u64::MAX)));
        }
        self.route.set(self.pick(&[
            Route::Direct,
            Route::Direct,
            Route::RoundRobin(0),
            Route::Random,
        ]));
        self.start_cluster(Side::A, &[]);
        self.change_everything(Side::A);
        self.back_up(Side::A);
        let has_flag = self.one_in(2);
        self.start_cluster(Side::B, if has_flag { Side::A.urls() } else { &[] });
        if !has_flag {
            self.any_host(Side::B).order(Order::StartWithUrls).await.unwrap().unwrap();
        }
        self.note_changes(&[Instant::now()]);
        self.spawn(Rc::clone(self).monitor());
        self.recover().await;
    }

    async fn episode(self: &Rc<World>) {
        let primary = self.life().newest.unwrap_or_else(|| self.pick(&SIDES));
        let (standby, any) = (primary.other(), self.pick(&SIDES));
        if self.one_in(3) {
            self.back_up(any);
        }
        if self.one_in(2) {
            self.make_standby(standby).await;
        }
        match self.below(28) {
            0..5 => self.switch_over(standby).await,
            5..9 => self.fail_over(standby).await,
            9..12 => {
                self.inject_at(any, self.any_fault(), self.pick(&[20, 600, 3500, 6000, 30_000]))
            }
            12..14 => self.lasting_fault(standby).await,
            14..16 => {
                let side = if self.one_in(4) { standby } else { primary };
                self.restore_from(side, side, false);
            }
            16..20 => drop(self.any_host(any).order(self.any_order())),
            20 => self.compact(any),
            21 => self.give_flag(any),
            22 => self.switch_over_without_a_member().await,
            23 => self.false_alarm().await,
            24 => drop(self.any_host(any).order(self.pick(&[Order::Detach, Order::Withdraw]))),
            _ => self.rehearse().await,
        }
    }

    async fn switch_over(self: &Rc<World>, standby: Side) {
        if self.one_in(2) {
            let fault = if self.one_in(6) { Fault::LateRequest } else { self.any_fault() };
            self.set_trap((self.below(30), fault, self.fault_duration()), true);
            self.trap.borrow_mut().side = self.pick(&SIDES);
            self.note_changes(&[Instant::now(), Instant::now() + ms(LATE_MS)]);
        }
        let _ = self.any_host(standby).order(Order::Promote).await;
        self.trap.take();
    }

    /// Loses the primary for a while, and promotes the other cluster without it.
    async fn fail_over(self: &Rc<World>, standby: Side) {
        let (primary, milliseconds) = (standby.other(), self.pick(&[8000, 15_000, 30_000]));
        match self.below(4) {
            0 => self.inject_at(primary, Fault::Outage, milliseconds),
            1 => self.inject_at(primary, Fault::QuorumLoss, milliseconds),
            2 => self.inject_at(standby, Fault::OneWayPartition, milliseconds),
            _ => SIDES
                .into_iter()
                .for_each(|it| self.inject_at(it, Fault::OneWayPartition, milliseconds)),
        }
        sleep(ms(self.below(2000))).await;
        let _ = self.any_host(standby).order(Order::TakeOver).await;
        if self.one_in(2) {
            self.set_mishaps(0);
            sleep(ms(milliseconds) + SETTLING_TIME).await;
        }
    }

    /// Changes the primary during a fault that lasts until the monitor has checked the statuses.
    async fn lasting_fault(self: &Rc<World>, standby: Side) {
        self.set_mishaps(0);
        let duration = SETTLING_TIME + ms(10_000);
        let (side, fault) = match self.below(3) {
            0 => (self.pick(&SIDES), self.any_fault()),
            _ => (standby, self.pick(&[Fault::FullDisk, Fault::FullDisk, Fault::NoSpace])),
        };
        self.inject_at(side, fault, duration.as_millis() as u64);
        self.change_everything(standby.other());
        sleep(duration).await;
    }

    async fn switch_over_without_a_member(self: &Rc<World>) {
        let standby = self.recovered_standby().await;
        self.inject_at(standby.other(), Fault::Crash(self.any_member()), 15_000);
        // The standby's leader may take up to 7 s to notice that its connection is broken.
        let deadline = Instant::now() + ms(12_000);
        while let Err(error) = self.any_host(standby).order(Order::Promote).await.unwrap() {
            assert!(
                Instant::now() < deadline,
                "a switchover needs only the primary's quorum: {error}"
            );
            sleep(ms(1000)).await;
        }
        self.reach("switchover without a member of the primary");
    }

    /// Orders `--source-lost` at a member that has lost the source, while another member has it.
    async fn false_alarm(self: &Rc<World>) {
        let (standby, linked) = (self.recovered_standby().await, self.any_member());
        let cut: Vec<_> =
            (0..MEMBERS).filter(|it| *it != linked).take(self.pick(&[1, 2])).collect();
        let milliseconds = CONTACT_TIME.as_millis() as u64 + 5000;
        cut.iter()
            .for_each(|member| self.inject_at(standby, Fault::Partition(*member), milliseconds));
        sleep(ms(self.below(5000))).await;
        let result = SimHost::at(self, standby, cut[0]).order(Order::TakeOver).await.unwrap();
        assert!(result.is_err(), "--source-lost is refused while a member reaches the source");
        self.reach("takeover is refused because of another member");
    }

    pub(super) async fn recovered_standby(self: &Rc<World>) -> Side {
        self.recover().await;
        if self.accepts_writes(Side::A) { Side::B } else { Side::A }
    }

    pub(super) fn back_up(&self, side: Side) {
        let own = self.cluster(side).committed.borrow();
        if own.following.partial().is_none() && own.revision() > 1 {
            let (store, auth) = (own.store.copy(), own.auth.clone());
            let mut machine = Machine::founded(store, auth, own.following.generation());
            (machine.ancestry, machine.level) = (own.ancestry.clone(), own.level);
            let mut life = self.life();
            let timeline = life.side(side).timeline.clone();
            life.side(side).backups.push(Backup { machine, timeline });
        }
    }

    /// Replaces a cluster with a backup of the `owner`, perhaps with a raised revision or a new id.
    pub(super) fn restore_from(self: &Rc<World>, side: Side, owner: Side, is_trial: bool) {
        let was_claiming = self.is_claiming(side, &self.cluster(side).following());
        let mut life = self.life();
        let backups = &life.side(owner).backups;
        if backups.is_empty() {
            return;
        }
        let backup = &backups[self.below(backups.len() as u64) as usize];
        let (mut machine, timeline) = (backup.machine.copy(), backup.timeline.clone());
        machine.ancestry.refound(machine.revision(), is_trial);
        machine = machine.drawing(self.below(u64::MAX));
        let record = life.side(side);
        (record.timeline, record.predecessor, record.known_generation) = (timeline, None, 0);
        (record.has_claim, record.claimed_at) = (
            machine.following.generation() > 0 && !is_trial,
            was_claiming.then(Instant::now).or(record.claimed_at),
        );
        let [replaced, other] = [side, side.other()].map(|it| self.cluster(it).following());
        let generation = machine.following.generation();
        life.is_rewound |= std::mem::take(&mut life.side(side).has_abandoned_generation);
        let outranks = life.is_rewound && !is_trial && generation > other.generation();
        life.newest.take_if(|newest| *newest == side || outranks);
        life.is_rewound |= life.newest.is_none() && generation < replaced.generation();
        (life.may_overlap, life.is_cutover_overruled) = (true, true);
        life.restored_at = Some(Instant::now());
        drop(life);
        let mut users = machine.auth.to_etcd();
        users.revision += 1_000_000_000;
        machine.auth = replica::Auth::from_etcd(users).unwrap().into();
        if self.one_in(2) {
            let kept = machine.revision();
            let first =
                replica::first_revision(kept, 0, replica::Raise::ToClock(self.clock_revision()));
            machine.store = machine.store.bumped(first.revision.abs_diff(kept)).unwrap();
        }
        let cluster = self.cluster(side);
        cluster.id.set(cluster.id.get() + 0x100 * self.below(2));
        self.trace(format_args!(
            "{side:?} is restored to {} as {:x}",
            machine.revision(),
            cluster.id.get()
        ));
        self.replace_cluster(side, &machine);
        self.inject_at(side, Fault::Outage, self.pick(&[500, 5000]));
        self.reach("restored");
    }

    /// Restarts a cluster with `--follow`, which only one that has been fenced or promoted accepts.
    fn give_flag(self: &Rc<World>, side: Side) {
        let following = self.cluster(side).following();
        if following.source != 0 || following.was_fenced {
            self.restart_all(side, side.other().urls());
            self.inject_at(side, Fault::Outage, 500);
        }
    }

    fn compact(&self, side: Side) {
        let revision = self.cluster(side).committed.borrow().revision() - self.pick(&[0, 0, 3]);
        let compact = Command::Compact(Compact { revision: revision.max(1) });
        let _ = self.commit(side, Entry::Client(self.request(Operation::Write(compact))));
    }

    /// Changes the keys and the users of a cluster, if it accepts writes, and perhaps its leases.
    pub(super) fn change_everything(&self, side: Side) {
        let put = Operation::Write(Command::Put(self.put("k0".into())));
        let certain = [put, Operation::AddUser].map(|operation| self.request(operation));
        for request in certain.into_iter().chain((0..4).map(|_| self.any_request(false))) {
            let _ = self.commit(side, Entry::Client(request));
        }
    }

    pub(super) fn set_mishaps(&self, percent: u64) {
        if self.mishap_percent.replace(percent) > 0 {
            self.note_changes(&[Instant::now(), Instant::now() + ms(LATE_MS)]);
        }
    }

    pub(super) fn any_host(self: &Rc<World>, side: Side) -> SimHost {
        SimHost::at(self, side, self.any_member())
    }

    fn any_fault(&self) -> Fault {
        use Fault::*;
        let member = self.any_member();
        let of_member =
            [Crash(member), Isolation(member), Stall(member), Partition(member), Hiding(member)];
        let of_cluster =
            [Outage, QuorumLoss, LeaderChange, OneWayPartition, FullDisk, NoSpace, Denial];
        if self.one_in(2) { self.pick(&of_member) } else { self.pick(&of_cluster) }
    }

    fn any_order(&self) -> Order {
        use Order::*;
        let changes_role = [Promote, TakeOver, ForcedTakeOver, Fence, Unfence, Stop, RelayOff];
        let attaches = [Verify, Resume, Start, StartWithUrls, Restart, RestartWithUrls];
        if self.one_in(2) { self.pick(&changes_role) } else { self.pick(&attaches) }
    }
}
