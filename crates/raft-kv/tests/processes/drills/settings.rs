//! The settings that a seed draws for a cluster, and the time limits that follow from them.

use std::time::Duration;

use splitmix64::SplitMix64;

use crate::support::count_from_env;

pub const VOTERS_MAX: usize = 5;
/// Number of machines: the largest cluster, and a replacement for one of its members.
pub const MACHINES: usize = VOTERS_MAX + 1;

#[derive(Debug)]
pub struct Settings {
    pub founders: usize,
    pub election_timeout: Duration,
    /// Whether peer URLs have host names instead of addresses.
    pub uses_names: bool,
    /// Whether members run with libfaketime, so that their clocks can be skewed.
    pub has_own_clocks: bool,
    pub encrypts_backup: bool,
    /// The `--leader-priority` of each machine, if they differ.
    pub priorities: Option<[u64; MACHINES]>,
    /// Addition to each documented time, because other work may delay any process.
    pub slack: Duration,
}

impl Settings {
    pub fn draw(random: &mut SplitMix64) -> Settings {
        let priorities = [(); MACHINES].map(|()| *random.pick(&[10, 100, 100, 200]));
        Settings {
            founders: *random.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5]),
            election_timeout: Duration::from_millis(*random.pick(&[500, 1000, 1000, 2500, 5000])),
            uses_names: random.one_in(2),
            has_own_clocks: random.one_in(2),
            encrypts_backup: random.one_in(2),
            priorities: random.one_in(3).then_some(priorities),
            slack: Duration::from_secs(count_from_env("RAFT_KV_DRILL_SLACK", 5)),
        }
    }

    /// Returns the flags of a machine's member that name no address and no file.
    pub fn flags(&self, machine: usize) -> Vec<String> {
        let election_millis = self.election_timeout.as_millis();
        let mut flags = vec![
            format!("--election-timeout={election_millis}"),
            format!("--heartbeat-interval={}", election_millis / 10),
            format!("--quota-backend-bytes={}", 64 << 20),
            "--memory-limit=256MiB".to_owned(),
            "--bcrypt-cost=4".to_owned(),
        ];
        flags.extend(self.priorities.map(|all| format!("--leader-priority={}", all[machine])));
        flags
    }

    /// Returns the time for which a member tolerates a lack of progress: the manual's *T*.
    pub fn stall_time(&self) -> Duration {
        self.election_timeout.max(Duration::from_secs(3))
    }

    /// Returns the time within which a fault must show in all signals.
    pub fn detection_limit(&self) -> Duration {
        self.stall_time() + Duration::from_secs(5) + self.slack
    }

    /// Returns the time within which the signals of healthy members must be green.
    pub fn recovery_limit(&self) -> Duration {
        4 * self.stall_time() + Duration::from_secs(20) + self.slack
    }
}
