//! Draws, injects and ends faults, and keeps the drill's truth in step.

use std::time::{Duration, Instant};

use splitmix64::SplitMix64;

use super::drill::{DNS_DELAY, Drill};
use super::load::BALLAST_BYTES_PER_SECOND;
use super::settings::MACHINES;
use super::truth::{Fault, Injection};
use crate::support::files::damage;

const SLOW_LINK_BYTES_PER_SECOND: u64 = 1_000_000;
/// Offsets of a skewed clock, in seconds. Certificates are valid at all of them.
const SKEWS: [i64; 4] = [-3000, -20, 3600, 30 * 86_400];

/// Draws a fault that the truth admits; a third of them strike the leader.
pub async fn draw(drill: &Drill, is_idle: bool, random: &mut SplitMix64) -> Option<Injection> {
    let (voters, leader) = (&drill.truth.voters, drill.leader().await);
    let is_possible = |it: &Injection| match it.fault {
        Fault::LossTo(other) => other != it.machine,
        Fault::InboundLoss | Fault::OutboundLoss => voters.len() > 1,
        Fault::Lagging => !is_idle && leader.is_some_and(|leader| leader != it.machine),
        Fault::SlowDns => drill.settings.uses_names,
        Fault::SkewedClock(_) => drill.settings.has_own_clocks,
        _ => true,
    };
    let candidate = |_| {
        let faults = [
            Fault::Killed,
            Fault::CorruptDisk,
            Fault::Paused,
            Fault::FrozenDisk,
            Fault::FrozenDisk,
            Fault::FullDisk,
            Fault::InboundLoss,
            Fault::OutboundLoss,
            Fault::LossTo(*random.pick(voters)),
            Fault::LossTo(*random.pick(voters)),
            Fault::Lagging,
            Fault::Lagging,
            Fault::SlowLinks,
            Fault::SlowDns,
            Fault::SkewedClock(*random.pick(&SKEWS)),
        ];
        let (fault, any) = (*random.pick(&faults), *random.pick(voters));
        Injection { machine: leader.filter(|_| random.one_in(3)).unwrap_or(any), fault }
    };
    (0..20).map(candidate).find(|it| is_possible(it) && drill.truth.admits(*it))
}

pub async fn inject(drill: &mut Drill, injection: Injection, random: &mut SplitMix64) {
    drill.journal.note(format!("inject {injection:?}"));
    let (Injection { machine, fault }, site) = (injection, &mut drill.site);
    match fault {
        Fault::Killed => site.member_mut(machine).kill(),
        Fault::Stopped => site.stop(machine).await,
        Fault::CorruptDisk => {
            site.member_mut(machine).kill();
            drill.journal.note(damage(&site.member(machine).files_dir(), random));
        }
        Fault::Paused => site.member(machine).pause(),
        Fault::FrozenDisk => site.disk(machine).freeze(),
        Fault::FullDisk => site.disk(machine).fill(),
        Fault::SlowDns => site.name_server.zone().delay = DNS_DELAY,
        Fault::SkewedClock(seconds) => site.clocks[machine].set_offset(seconds),
        Fault::InboundLoss | Fault::OutboundLoss | Fault::LossTo(_) => {
            links(injection).for_each(|link| site.network.drop_packets(link).unwrap());
        }
        Fault::SlowLinks | Fault::Lagging => {
            let is_lagging = fault == Fault::Lagging;
            let rate =
                if is_lagging { BALLAST_BYTES_PER_SECOND / 2 } else { SLOW_LINK_BYTES_PER_SECOND };
            links(injection).for_each(|link| site.network.limit_link(link, rate).unwrap());
        }
    }
    drill.truth.injections.push(injection);
    if fault == Fault::Lagging {
        drill.load.start_ballast(drill.site.root(&drill.truth.able())).await;
        if drill.leader().await.is_none() {
            drill.journal.note("the member may have become the leader, which does not lag");
            end(drill, injection);
        }
    }
    drill.changed = Instant::now();
}

/// Ends one fault, and starts the member if the fault had ended its process.
pub fn end(drill: &mut Drill, injection: Injection) {
    drill.journal.note(format!("end {injection:?}"));
    undo(drill, injection);
    if matches!(injection.fault, Fault::Killed | Fault::Stopped | Fault::CorruptDisk) {
        drill.site.start(injection.machine);
    }
}

/// Ends all faults of some kind.
pub fn end_all(drill: &mut Drill, is_wanted: impl Fn(Fault) -> bool) {
    for injection in drill.truth.injections.clone() {
        if is_wanted(injection.fault) {
            end(drill, injection);
        }
    }
}

/// Kills a machine's member for good, and ends the faults that it had.
pub fn retire(drill: &mut Drill, machine: usize) {
    for injection in drill.truth.injections.clone() {
        if injection.machine == machine && injection.fault != Fault::SlowDns {
            undo(drill, injection);
        }
    }
    drill.site.member_mut(machine).kill();
}

fn undo(drill: &mut Drill, injection: Injection) {
    let (Injection { machine, fault }, site) = (injection, &mut drill.site);
    match fault {
        Fault::Killed | Fault::Stopped | Fault::CorruptDisk => {}
        Fault::Paused => site.member(machine).resume(),
        Fault::FrozenDisk => site.disk(machine).thaw(),
        Fault::FullDisk => site.disk(machine).free(),
        Fault::SlowDns => site.name_server.zone().delay = Duration::ZERO,
        Fault::SkewedClock(_) => site.clocks[machine].set_offset(0),
        Fault::InboundLoss | Fault::OutboundLoss | Fault::LossTo(_) => {
            links(injection).for_each(|link| site.network.pass_packets(link).unwrap());
        }
        Fault::SlowLinks | Fault::Lagging => {
            links(injection).for_each(|link| site.network.unlimit_link(link).unwrap());
            drill.load.stop_ballast();
        }
    }
    drill.truth.injections.retain(|other| *other != injection);
    drill.changed = Instant::now();
}

/// Returns the directed links, as sender and receiver, that a fault affects.
fn links(Injection { machine, fault }: Injection) -> impl Iterator<Item = (usize, usize)> {
    let all = (0..MACHINES).flat_map(|from| (0..MACHINES).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to).filter(move |&(from, to)| match fault {
        Fault::InboundLoss | Fault::Lagging => to == machine,
        Fault::OutboundLoss => from == machine,
        Fault::LossTo(other) => (from, to) == (machine, other),
        _ => from == machine || to == machine,
    })
}
