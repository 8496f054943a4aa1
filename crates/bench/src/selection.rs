//! Resolves the names of `--only` to measurements.

use crate::error::{Error, Result};
use crate::load::LoadKind;
use crate::row::Row;
use crate::scenarios::Scenario;
use crate::scenarios::cloud::Cloud;
use crate::scenarios::costs::Cost;
use crate::settings::Settings;

/// Names of the measurements besides rows and scenarios.
const PARTS: [&str; 6] = ["limits", "keys", "values", "failover", "restart", "overwrites"];
/// Parts that take minutes, and run only when they are named.
const LARGE_PARTS: [&str; 2] = ["restart-1m", "restart-10m"];

/// The measurements that the name `headline` selects.
const HEADLINE: [&str; 12] = [
    "limits",
    "put-1",
    "put-16",
    "put-64",
    "put-256",
    "get-256",
    "put-64-16k",
    "failover",
    "restart-1m",
    "restart-10m",
    "watch-prefix",
    "kubernetes",
];
/// Long scenarios that `headline` selects too. They get one round, unless they are also named.
const HEADLINE_ONCE: [Scenario; 3] = [Scenario::Join, Scenario::OneClient, Scenario::Memory];

/// The selected measurements, in the order in which they run.
pub struct Selection {
    pub rows: Vec<Row>,
    parts: Vec<&'static str>,
    /// Each scenario with its number of rounds.
    pub scenarios: Vec<(Scenario, usize)>,
}

impl Selection {
    /// Selects the named measurements, or the usual ones if there are no names.
    pub fn new(only: &[String], settings: &Settings) -> Result<Selection> {
        let usual = if settings.full { Row::all() } else { Row::few() };
        if only.is_empty() {
            let scenarios = Scenario::ALL.map(|scenario| (scenario, settings.rounds)).into();
            return Ok(Selection { rows: usual, parts: PARTS.into(), scenarios });
        }
        if let Some(name) = only.iter().find(|name| !is_known(name)) {
            return Err(Error(format!("there is no measurement called {name}: see --help")));
        }
        let is_headline = only.iter().any(|name| name == "headline");
        let mut names: Vec<&str> = only.iter().map(String::as_str).collect();
        if is_headline {
            names.extend(HEADLINE);
        }
        if names.contains(&"costs") {
            names.extend(Cost::ALL.map(Cost::name));
        }
        if names.contains(&"cloud") {
            names.extend(Cloud::ALL.map(|cloud| cloud.name));
        }
        let rows = Row::all().into_iter().filter(|row| {
            names.contains(&row.name().as_str())
                || names.contains(&row.load.kind.name()) && usual.contains(row)
        });
        let parts = PARTS.into_iter().chain(LARGE_PARTS).filter(|part| names.contains(part));
        let scenarios = Scenario::with_optional().filter_map(|scenario| {
            match names.iter().any(|name| Scenario::named(name) == Some(scenario)) {
                true => Some((scenario, settings.rounds)),
                false => {
                    (is_headline && HEADLINE_ONCE.contains(&scenario)).then_some((scenario, 1))
                }
            }
        });
        Ok(Selection {
            rows: rows.collect(),
            parts: parts.collect(),
            scenarios: scenarios.collect(),
        })
    }

    /// Returns whether the part with this name is selected.
    pub fn has(&self, part: &str) -> bool {
        self.parts.contains(&part)
    }
}

fn is_known(name: &str) -> bool {
    ["headline", "costs", "cloud"].contains(&name)
        || LoadKind::ALL.iter().any(|kind| kind.name() == name)
        || Row::all().iter().any(|row| row.name() == name)
        || Scenario::named(name).is_some()
        || PARTS.contains(&name)
        || LARGE_PARTS.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{FULL, QUICK};

    fn selection(only: &[&str], settings: &Settings) -> Result<Selection> {
        Selection::new(&only.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), settings)
    }

    #[test]
    fn named_measurements_are_selected() {
        let one = selection(&["put-1000", "failover"], &QUICK).unwrap();
        assert_eq!(one.rows.iter().map(Row::name).collect::<Vec<_>>(), ["put-1000"]);
        assert_eq!(one.parts, ["failover"]);
        let kind = selection(&["get"], &QUICK).unwrap();
        assert_eq!(kind.rows.len(), 3);
        assert_eq!(selection(&[], &FULL).unwrap().rows.len(), Row::all().len());
        assert!(selection(&["putt"], &QUICK).is_err());
    }

    #[test]
    fn headline_repeats_long_scenarios_only_if_they_are_named() {
        assert!(HEADLINE.into_iter().all(is_known));
        let found = selection(&["headline", "memory"], &Settings { rounds: 5, ..QUICK }).unwrap();
        for expected in [(Scenario::Kubernetes, 5), (Scenario::Memory, 5), (Scenario::Join, 1)] {
            assert!(found.scenarios.contains(&expected), "{expected:?}");
        }
    }

    #[test]
    fn costs_are_measured_only_if_they_are_named() {
        let costs = |only| {
            let scenarios = selection(only, &QUICK).unwrap().scenarios;
            scenarios.iter().filter(|(it, _)| matches!(it, Scenario::Cost(_))).count()
        };
        assert_eq!([costs(&[]), costs(&["cost-backup"]), costs(&["costs"])], [0, 1, 6]);
    }

    #[test]
    fn cloud_scenarios_are_measured_only_if_they_are_named() {
        let clouds = |only| {
            let scenarios = selection(only, &QUICK).unwrap().scenarios;
            scenarios.iter().filter(|(it, _)| matches!(it, Scenario::Cloud(_))).count()
        };
        assert_eq!([clouds(&[]), clouds(&["cloud-zones-5"]), clouds(&["cloud"])], [0, 1, 4]);
    }

    #[test]
    fn large_store_is_measured_only_if_it_is_named() {
        let has =
            |only| selection(only, &QUICK).unwrap().scenarios.contains(&(Scenario::LargeStore, 1));
        assert_eq!(
            [has(&[]), has(&["costs", "headline"]), has(&["large-store"])],
            [false, false, true]
        );
    }

    #[test]
    fn released_name_control_plane_selects_kubernetes() {
        let found = selection(&["control-plane"], &QUICK).unwrap();
        assert_eq!(found.scenarios, [(Scenario::Kubernetes, 1)]);
    }
}
