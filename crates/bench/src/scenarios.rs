//! Measures watches, leases, changes of members, one client and the costs of features: each scenario
//! at fresh members of one system after the other.

pub mod cloud;
pub mod costs;
pub mod failover;
pub mod following;
mod kubernetes;
mod large_store;
mod leases;
mod members;
mod memory;
mod one_client;
pub mod overwrites;
pub mod restart;
pub mod scaling;
mod steady_rate;
mod watches;

use std::path::Path;

use self::cloud::Cloud;
use self::costs::Cost;
use self::following::Follow;
use crate::cluster::{Layout, Testbed, Transport};
use crate::error::{Error, Result};
use crate::findings::{Figure, Findings, ScenarioFindings, ScenarioResult};
use crate::interrupt::failure_as_text;
use crate::number_format::{bytes, count};
use crate::report;
use crate::settings::{ScenarioSizes, Settings};
use crate::site::{Site, block_on};
use crate::system::{BOTH, System};

/// A load or a change of members, with figures of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    OneKey,
    OwnKeys,
    IdleWatchers,
    LateWatcher,
    StalledStream,
    PrefixWatchers,
    Kubernetes,
    Renewals,
    Expiry,
    LargeLease,
    Join,
    Replace,
    RollingRestart,
    OneClient,
    Steady200,
    Steady2000,
    Memory,
    LargeStore,
    Cost(Cost),
    Follow(Follow),
    Cloud(Cloud),
}

impl Scenario {
    /// The scenarios of a run without `--only`: all but the costs, `large-store`, following and
    /// the cloud.
    pub const ALL: [Scenario; 17] = [
        Scenario::OneKey,
        Scenario::OwnKeys,
        Scenario::IdleWatchers,
        Scenario::LateWatcher,
        Scenario::StalledStream,
        Scenario::PrefixWatchers,
        Scenario::Kubernetes,
        Scenario::Renewals,
        Scenario::Expiry,
        Scenario::LargeLease,
        Scenario::Join,
        Scenario::Replace,
        Scenario::RollingRestart,
        Scenario::OneClient,
        Scenario::Steady200,
        Scenario::Steady2000,
        Scenario::Memory,
    ];

    /// Finds the scenario with this name.
    pub fn named(name: &str) -> Option<Scenario> {
        // Releases up to fc0957e had a simpler load under this name.
        let name = if name == "control-plane" { "kubernetes" } else { name };
        Scenario::with_optional().find(|scenario| scenario.name() == name)
    }

    /// Returns all scenarios, including those that run only when they are named.
    pub fn with_optional() -> impl Iterator<Item = Scenario> {
        let costs = Scenario::ALL.into_iter().chain(Cost::ALL.map(Scenario::Cost));
        let others =
            Follow::ALL.map(Scenario::Follow).into_iter().chain(Cloud::ALL.map(Scenario::Cloud));
        costs.chain([Scenario::LargeStore]).chain(others)
    }

    pub fn name(self) -> &'static str {
        match self {
            Scenario::OneKey => "watch-one-key",
            Scenario::OwnKeys => "watch-own-keys",
            Scenario::IdleWatchers => "watch-idle",
            Scenario::LateWatcher => "watch-late",
            Scenario::StalledStream => "watch-stalled",
            Scenario::PrefixWatchers => "watch-prefix",
            Scenario::Kubernetes => "kubernetes",
            Scenario::Renewals => "lease-renewals",
            Scenario::Expiry => "lease-expiry",
            Scenario::LargeLease => "lease-revoke",
            Scenario::Join => "member-join",
            Scenario::Replace => "member-replace",
            Scenario::RollingRestart => "member-restart",
            Scenario::OneClient => "one-client",
            Scenario::Steady200 => "steady-200",
            Scenario::Steady2000 => "steady-2000",
            Scenario::Memory => "memory",
            Scenario::LargeStore => "large-store",
            Scenario::Cost(cost) => cost.name(),
            Scenario::Follow(follow) => follow.name(),
            Scenario::Cloud(cloud) => cloud.name,
        }
    }

    /// Describes the scenario with its sizes.
    fn title(self, sizes: &ScenarioSizes) -> String {
        let number = |number: u64| count(number as f64);
        let watchers = number(sizes.watchers);
        match self {
            Scenario::OneKey => format!("{watchers} watchers of one key"),
            Scenario::OwnKeys => {
                format!(
                    "{watchers} watchers with one key each, {} connections",
                    number(sizes.connections)
                )
            }
            Scenario::IdleWatchers => format!("{} idle watchers", number(sizes.idle_watchers)),
            Scenario::LateWatcher => {
                format!("A watcher {} revisions behind", number(sizes.revisions))
            }
            Scenario::StalledStream => {
                format!("A stalled watch stream, {} changes of 1 MiB", sizes.large_values)
            }
            Scenario::PrefixWatchers => "Puts of 2 KiB with five prefix watchers".to_owned(),
            Scenario::Kubernetes => "Kubernetes-shaped load over mutual TLS".to_owned(),
            Scenario::Memory => format!(
                "{} in values of 4 KiB",
                bytes((sizes.memory_keys * memory::PAYLOAD_BYTES) as f64)
            ),
            Scenario::Renewals => "Renewing 1,024 leases on 64 streams".to_owned(),
            Scenario::Expiry => format!("{} leases expiring together", number(sizes.leases)),
            Scenario::LargeLease => {
                format!("Revoking a lease with {} keys", number(sizes.lease_keys))
            }
            Scenario::Join => format!(
                "Joining a cluster with {} of data",
                bytes(sizes.join_keys as f64 * f64::from(members::VALUE_BYTES))
            ),
            Scenario::LargeStore => {
                format!("{} store", bytes(large_store::store_bytes(sizes) as f64))
            }
            Scenario::Cost(cost) => cost.title(sizes),
            Scenario::Follow(follow) => follow.title(sizes),
            Scenario::Cloud(cloud) => cloud.title(),
            Scenario::Steady200 => "Puts of 2 KiB at a steady 200/s".to_owned(),
            Scenario::Steady2000 => "Puts of 2 KiB at a steady 2,000/s".to_owned(),
            Scenario::Replace => "Replacing each member in turn".to_owned(),
            Scenario::RollingRestart => "Rolling restart".to_owned(),
            Scenario::OneClient => {
                format!("First {} puts of a new cluster, 1 client", number(sizes.single_puts))
            }
        }
    }

    fn run(self, site: &mut Site<'_>) -> Result<Vec<Figure>> {
        match self {
            Scenario::OneKey => block_on(watches::one_key(site)),
            Scenario::OwnKeys => block_on(watches::own_keys(site)),
            Scenario::IdleWatchers => block_on(watches::idle(site)),
            Scenario::LateWatcher => block_on(watches::late(site)),
            Scenario::StalledStream => block_on(watches::stalled(site)),
            Scenario::PrefixWatchers => block_on(watches::prefix(site)),
            Scenario::Kubernetes => block_on(kubernetes::measure(site)),
            Scenario::Renewals => block_on(leases::renewals(site)),
            Scenario::Expiry => block_on(leases::expiry(site)),
            Scenario::LargeLease => block_on(leases::revoke(site)),
            Scenario::Join => members::join(site),
            Scenario::Replace => members::replace(site),
            Scenario::RollingRestart => members::restart(site),
            Scenario::OneClient => block_on(one_client::measure(site)),
            Scenario::Steady200 => steady_rate::measure(site, 200),
            Scenario::Steady2000 => steady_rate::measure(site, 2000),
            Scenario::Memory => block_on(memory::measure(site)),
            Scenario::LargeStore => large_store::measure(site),
            Scenario::Cost(cost) => cost.measure(site),
            Scenario::Follow(follow) => follow.measure(site),
            Scenario::Cloud(cloud) => cloud.measure(site),
        }
    }

    fn systems(self, settings: &Settings) -> Vec<System> {
        match self {
            // etcd's resident memory is mostly its mapped file, which the kernel may evict.
            Scenario::Memory => vec![System::RaftKv],
            // etcd has no quotas of prefixes, no fair shares and no continuous backup.
            Scenario::Cost(Cost::Quotas | Cost::Lists | Cost::Backup) => vec![System::RaftKv],
            Scenario::Follow(_) => vec![System::RaftKv],
            Scenario::LargeStore => settings.systems.into(),
            _ => BOTH.into(),
        }
    }

    fn layout(self) -> Layout<'static> {
        match self {
            Scenario::Kubernetes => Layout { transport: Transport::MutualTls, ..Layout::USUAL },
            Scenario::Cost(Cost::Lists | Cost::Snapshot)
            | Scenario::LargeStore
            | Scenario::Follow(Follow::Large | Follow::Standby) => {
                Layout { members: 1, ..Layout::USUAL }
            }
            Scenario::Cloud(cloud) => cloud.layout(),
            _ => Layout::USUAL,
        }
    }
}

/// Measures scenarios, one after the other, each in its number of rounds.
pub fn measure(
    testbed: &Testbed,
    settings: &Settings,
    scenarios: &[(Scenario, usize)],
    findings: &mut Findings,
) -> Result {
    for &(scenario, rounds) in scenarios {
        let mut systems = scenario.systems(settings);
        for _ in 0..rounds {
            let mut found = Vec::new();
            for &system in &systems {
                let measured = at_system(testbed, &settings.scenarios, scenario, system);
                found.push((system, failure_as_text(measured)?));
            }
            systems.reverse();
            let title = scenario.title(&settings.scenarios);
            let found = ScenarioFindings { name: scenario.name(), title, found };
            report::text::scenario(&found);
            findings.scenarios.push(found);
        }
    }
    Ok(())
}

/// Runs a scenario once, on a new cluster.
pub fn at_system(
    testbed: &Testbed,
    sizes: &ScenarioSizes,
    scenario: Scenario,
    system: System,
) -> Result<ScenarioResult> {
    let flags = |_: &Path| match scenario {
        Scenario::LargeStore => large_store::flags(system, sizes),
        _ => Vec::new(),
    };
    let layout = Layout { flags: &flags, ..scenario.layout() };
    let system = if let Scenario::Follow(follow) = scenario { follow.source() } else { system };
    if system == System::Etcd && testbed.programs.etcd.is_empty() {
        return Err(Error(format!("{} needs etcd; use `bench compare`", scenario.name())));
    }
    let mut site = Site::start(testbed, sizes, system, &layout)?;
    let before = site.sample()?;
    let figures = scenario.run(&mut site)?;
    Ok(ScenarioResult { figures, usage: site.sample()?.since(&before) })
}
