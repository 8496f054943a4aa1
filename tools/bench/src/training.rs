//! Runs the loads from which a profile-guided build learns.
//!
//! The compiler optimises code that never ran for size, so the mix also covers what must stay fast
//! beside requests: restarts, joins, snapshots, backups and reads from the disk.

use std::time::Duration;

use crate::arguments::Setup;
use crate::cluster::Testbed;
use crate::error::{Error, Result};
use crate::interrupt;
use crate::programs::{Programs, existing};
use crate::settings::{SMOKE, ScenarioSizes, Settings, Windows};
use crate::subject::Subject;

const MIX: [&str; 24] = [
    "put-1",
    "put-16",
    "put-256",
    "put-rate-2000",
    "put-64-16k",
    "get-16",
    "get-256",
    "sget-64",
    "range-64",
    "txn-64",
    "kubernetes",
    "kubernetes-200",
    "kubernetes-2k",
    "watch-prefix",
    "watch-one-key",
    "watch-late",
    "lease-renewals",
    "member-join",
    "restart",
    "large-store",
    "cost-users",
    "cost-gateway",
    "cost-backup",
    "cost-snapshot",
];

const WINDOW: Duration = Duration::from_millis(1500);

const SETTINGS: Settings = Settings {
    windows: Windows { measured: WINDOW, ..SMOKE.windows },
    restart_keys: 50_000,
    scenarios: ScenarioSizes {
        watchers: 2000,
        puts: 50,
        revisions: 20_000,
        join_keys: 4096,
        restored_keys: 1 << 15,
        window: WINDOW,
        ..SMOKE.scenarios
    },
    ..SMOKE
};

/// Runs each load once. The figures are of no use, because the instrumentation distorts them.
pub fn run(setup: &Setup) -> Result {
    interrupt::listen()?;
    let missing = || Error("name the instrumented build with --raft-kv".to_owned());
    let programs = Programs::of(existing(setup.raft_kv.as_ref().ok_or_else(missing)?)?)?;
    let testbed = Testbed::for_training(programs, setup)?;
    for (done, name) in MIX.into_iter().enumerate() {
        eprintln!("training {} of {}: {name}", done + 1, MIX.len());
        Subject::named(name, &SETTINGS)?.measure(&testbed, &SETTINGS)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_load_of_the_mix_exists() {
        assert!(MIX.into_iter().all(|name| Subject::named(name, &SETTINGS).is_ok()));
    }
}
