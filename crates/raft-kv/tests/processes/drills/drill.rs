//! The state of one drill, and the steps that its parts share.

use std::time::{Duration, Instant};

use super::commands::Shell;
use super::journal::Journal;
use super::load::{Load, PASSWORD, PREFIX};
use super::observation::{Metrics, RESPONSE_LIMIT};
use super::settings::Settings;
use super::site::{Site, name};
use super::truth::{Fault, Truth};
use crate::support::cluster::START_LIMIT;

/// Delay of each response of a slow name server.
pub const DNS_DELAY: Duration = Duration::from_millis(2300);

pub struct Drill {
    pub journal: Journal,
    pub load: Load,
    pub site: Site,
    pub settings: Settings,
    pub truth: Truth,
    /// The time at which the truth last changed. The limits of the signals count from it.
    pub changed: Instant,
}

impl Drill {
    /// Founds a cluster with users, and starts its load.
    pub async fn start(seed: u64, settings: Settings) -> Drill {
        let mut site = Site::enter(&settings).await;
        let journal = Journal::create(seed, &site.folder());
        journal.note(format!("{settings:?}"));
        let voters: Vec<usize> = (0..settings.founders).collect();
        site.set_initial_cluster(&voters);
        voters.iter().for_each(|n| site.replace_disk(*n));
        voters.iter().for_each(|n| site.start(*n));
        let shell = site.shell(&voters).with("ETCDCTL_COMMAND_TIMEOUT", "30s");
        shell.succeeds_within("endpoint health", START_LIMIT).await;
        shell.succeeds("user add root --no-password").await;
        for words in [
            &format!("user add app:{PASSWORD}"),
            "role add app",
            &format!("role grant-permission app readwrite {PREFIX} --prefix"),
            "user grant-role app app",
            &format!("quota set {PREFIX} --bytes 1TB"),
            "user limit app --requests 1000000",
            "auth enable",
        ] {
            shell.succeeds(words).await;
        }
        let load = Load::start(&site, &voters).await;
        let truth = Truth { voters, injections: Vec::new() };
        Drill { journal, load, site, settings, truth, changed: Instant::now() }
    }

    /// Returns root's shell with the endpoints of all voters, also the faulty ones.
    pub fn shell(&self) -> Shell {
        self.site.shell(&self.truth.voters)
    }

    pub fn set_voters(&mut self, voters: Vec<usize>) {
        self.load.direct_to(&voters);
        (self.truth.voters, self.changed) = (voters, Instant::now());
    }

    /// Returns the time within which healthy members must serve and show green signals.
    pub fn recovery_limit(&self) -> Duration {
        // Both ends of a new connection may look up a name, and a first attempt may fail.
        let lookups = if self.truth.any(|fault| fault == Fault::SlowDns) { 4 } else { 0 };
        self.settings.recovery_limit() + lookups * DNS_DELAY
    }

    /// Returns the able voter that claims to lead, if there is exactly one.
    pub async fn leader(&self) -> Option<usize> {
        let mut leaders = Vec::new();
        for n in self.truth.able() {
            if Metrics::fetch(&self.site.metrics_address(n), RESPONSE_LIMIT).await.is_leader() {
                leaders.push(n);
            }
        }
        leaders.first().copied().filter(|_| leaders.len() == 1)
    }

    /// Waits for a condition, which must hold within `limit` and the slack.
    pub async fn within(&self, limit: Duration, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let (start, limit) = (Instant::now(), limit + self.settings.slack);
        while !holds().await {
            assert!(start.elapsed() < limit, "not within {limit:?}: {what}; {}", self.truth);
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        self.journal.note(format!("{what} after {:.1?}", start.elapsed()));
    }

    /// Checks that the cluster commits a write.
    pub async fn check_writes(&self) {
        // A full disk stops puts, but not deletes.
        let is_full = self.truth.any(|fault| fault == Fault::FullDisk);
        let words = if is_full { "del probe" } else { "put probe value" };
        let shell = self.site.shell(&self.truth.able());
        shell.succeeds_within(words, self.recovery_limit()).await;
    }

    /// Checks that no member has exited by itself, and that no task of the load has failed.
    pub fn check_processes(&mut self) {
        for n in self.truth.responsive() {
            assert!(self.site.member_mut(n).is_running(), "{} exited; {}", name(n), self.truth);
        }
        self.load.check_tasks();
    }
}
