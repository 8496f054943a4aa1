//! The course of a drill: rounds of faults, each followed by a procedure and by a recovery.
//! A round with slow disks and one with an unreadable file come last.

use std::time::Duration;

use splitmix64::SplitMix64;

use super::drill::Drill;
use super::settings::{Settings, VOTERS_MAX};
use super::truth::{Fault, Truth};
use super::{data, disasters, faults, gates, procedures, signals, slow_disks, unreadable_files};

const ROUNDS: usize = 4;

pub async fn run(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut drill = Drill::start(seed, Settings::draw(&mut random)).await;
    signals::check(&mut drill, Duration::ZERO).await;
    signals::check_leader_priority(&drill).await;
    // Drawn first, so that a round makes the same choices when others are left out.
    let [mixed @ .., slow, unreadable] = [(); ROUNDS + 2].map(|()| random.next());
    for (number, seed) in (1..).zip(mixed).filter(|_| is_selected("mixed")) {
        drill.journal.note(format!("round {number}"));
        // Some choices depend on the leader. With its own numbers, a round does not shift the next.
        round(&mut drill, &mut SplitMix64::new(seed)).await;
        if number == 1 {
            signals::check_leader_priority(&drill).await;
        }
    }
    if is_selected("slow") {
        slow_disks::round(&mut drill, &mut SplitMix64::new(slow)).await;
    }
    if is_selected("unreadable") {
        unreadable_files::round(&mut drill, &mut SplitMix64::new(unreadable)).await;
    }
    data::stop_and_check(&mut drill).await;
}

fn is_selected(kind: &str) -> bool {
    const ALL: &str = "mixed,slow,unreadable";
    let has = |list: &str, kind: &str| list.split(',').any(|it| it == kind);
    let selected = std::env::var("RAFT_KV_DRILL_ROUNDS").unwrap_or_else(|_| ALL.to_owned());
    assert!(selected.split(',').all(|it| has(ALL, it)), "RAFT_KV_DRILL_ROUNDS takes some of {ALL}");
    has(&selected, kind)
}

async fn round(drill: &mut Drill, random: &mut SplitMix64) {
    let procedure = Procedure::draw(drill.truth.voters.len(), random);
    let (compacts, discards_log) = (random.one_in(2), random.one_in(3));
    strike(drill, &mut SplitMix64::new(random.next())).await;
    let has_ballast = drill.truth.any(|fault| fault == Fault::Lagging);
    if discards_log && drill.truth.has_quorum() && !drill.truth.any(|it| it == Fault::FullDisk) {
        // Members that are behind, and new ones, then need a checkpoint.
        drill.journal.note("defrag");
        drill.site.shell(&drill.truth.connected()).succeeds("defrag --command-timeout=60s").await;
    }
    if let Some(procedure) = procedure {
        if !procedure.works_despite(&drill.truth) {
            faults::end_all(drill, |fault| !fault.is_harmless());
            signals::check(drill, Duration::ZERO).await;
        }
        drill.journal.note(format!("{procedure:?}; {}", drill.truth));
        procedure.run(drill, random).await;
        signals::check(drill, Duration::ZERO).await;
    }
    faults::end_all(drill, |_| true);
    signals::check(drill, Duration::from_secs(2)).await;
    data::check_progress(drill).await;
    if compacts || has_ballast {
        data::compact(drill).await;
    }
}

/// Injects up to three faults, and checks the signals and the gates while they last.
async fn strike(drill: &mut Drill, random: &mut SplitMix64) {
    let (is_idle, count) = (random.one_in(4), *random.pick(&[1, 1, 1, 2, 2, 3]));
    // The gates write, so they would reveal a fault that an idle cluster must find by itself.
    let asks_at_once = random.one_in(2) && !is_idle;
    if is_idle {
        drill.journal.note("pause the load");
        drill.load.pause().await;
    }
    for _ in 0..count {
        let mut random = SplitMix64::new(random.next());
        if let Some(injection) = faults::draw(drill, is_idle, &mut random).await {
            faults::inject(drill, injection, &mut random).await;
        }
    }
    if asks_at_once {
        gates::check_closed(drill).await;
    }
    // Signals that were green before match at once, but a false alarm takes time to appear.
    let is_harmless = !drill.truth.any(|fault| !fault.is_harmless());
    let hold =
        if is_harmless { drill.settings.detection_limit() } else { drill.settings.stall_time() };
    signals::check(drill, hold).await;
    gates::check_closed(drill).await;
    gates::check_open(drill).await;
    if drill.truth.has_quorum() {
        drill.check_writes().await;
    }
    drill.load.resume();
}

#[derive(Clone, Copy, Debug)]
enum Procedure {
    RollingRestart,
    Grow,
    Shrink,
    Replace,
    RotateCa,
    Restore,
    RecoverQuorum,
}

impl Procedure {
    fn draw(voters: usize, random: &mut SplitMix64) -> Option<Procedure> {
        use Procedure::{Grow, RecoverQuorum, Replace, Restore, RollingRestart, RotateCa, Shrink};
        let mut all = vec![RollingRestart, RollingRestart, RollingRestart];
        all.extend([Replace, Replace, RotateCa, Restore]);
        if voters < VOTERS_MAX {
            all.push(Grow);
        }
        if voters > 1 {
            all.extend([Shrink, RecoverQuorum]);
        }
        Some(*random.pick(&all)).filter(|_| !random.one_in(5))
    }

    /// Whether the manual lets an operator begin this procedure without ending the faults first.
    fn works_despite(self, truth: &Truth) -> bool {
        let is_unclear =
            |fault| matches!(fault, Fault::FullDisk | Fault::LossTo(_) | Fault::Lagging);
        let has_majority = truth.has_quorum() && !truth.any(is_unclear);
        match self {
            Procedure::RollingRestart => !truth.any(|fault| fault == Fault::FullDisk),
            Procedure::Grow | Procedure::Shrink | Procedure::Replace => has_majority,
            // Each step must be finished at every running member.
            Procedure::RotateCa => has_majority && !truth.any(|fault| fault == Fault::Paused),
            Procedure::Restore | Procedure::RecoverQuorum => !truth.any(|it| !it.is_harmless()),
        }
    }

    async fn run(self, drill: &mut Drill, random: &mut SplitMix64) {
        match self {
            Procedure::RollingRestart => procedures::restart_all(drill, random).await,
            Procedure::Grow => procedures::grow(drill, random).await,
            Procedure::Shrink => procedures::shrink(drill, random).await,
            Procedure::Replace => procedures::replace(drill, random).await,
            Procedure::RotateCa => procedures::rotate_ca(drill).await,
            Procedure::Restore => disasters::restore(drill).await,
            Procedure::RecoverQuorum => disasters::recover(drill, random).await,
        }
    }
}
