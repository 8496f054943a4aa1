//! Resolves the names of `--only` to measurements.

use crate::error::{Error, Result};
use crate::load::LoadKind;
use crate::row::Row;
use crate::scenarios::{self, Group, Scenario};
use crate::settings::Settings;

/// The names that select a group of scenarios.
const GROUPS: [(&str, Group); 3] =
    [("headline", Group::Headline), ("costs", Group::Costs), ("cloud", Group::Cloud)];

/// The measurements that `headline` selects besides scenarios.
const HEADLINE: [&str; 7] =
    ["limits", "put-1", "put-16", "put-64", "put-256", "get-256", "put-64-16k"];

/// The selected measurements, in the order in which they run.
pub struct Selection {
    pub has_limits: bool,
    pub rows: Vec<Row>,
    /// Each scenario with its number of rounds.
    pub scenarios: Vec<(Scenario, usize)>,
}

impl Selection {
    /// Selects the named measurements, or the usual ones if there are no names.
    pub fn new(only: &[String], settings: &Settings) -> Result<Selection> {
        let scenarios = scenarios::all(settings);
        if let Some(name) = only.iter().find(|name| !is_known(name, &scenarios)) {
            return Err(Error(format!("there is no measurement called {name}: see --help")));
        }
        let mut names: Vec<&str> = only.iter().map(String::as_str).collect();
        let groups = GROUPS.into_iter().filter(|(name, _)| names.contains(name));
        let mut groups: Vec<Group> = groups.map(|(_, group)| group).collect();
        if only.is_empty() {
            names.extend(LoadKind::ALL.map(LoadKind::name));
            names.push("limits");
            groups.push(Group::Usual);
        }
        let is_headline = groups.contains(&Group::Headline);
        if is_headline {
            names.extend(HEADLINE);
        }
        let usual = if settings.full { Row::all() } else { Row::few() };
        let rows = Row::all().into_iter().filter(|row| {
            names.contains(&row.name().as_str())
                || names.contains(&row.load.kind.name()) && usual.contains(row)
        });
        let scenarios = scenarios.into_iter().filter_map(|scenario| {
            let is_named = names.iter().any(|name| scenario.is_named(name))
                || groups.iter().any(|group| scenario.groups.contains(group));
            let is_implied = is_headline && scenario.groups.contains(&Group::HeadlineOnce);
            let rounds = if is_named && !scenario.is_once { settings.rounds } else { 1 };
            (is_named || is_implied).then_some((scenario, rounds))
        });
        Ok(Selection {
            has_limits: names.contains(&"limits"),
            rows: rows.collect(),
            scenarios: scenarios.collect(),
        })
    }
}

fn is_known(name: &str, scenarios: &[Scenario]) -> bool {
    name == "limits"
        || GROUPS.iter().any(|(group, _)| *group == name)
        || LoadKind::ALL.iter().any(|kind| kind.name() == name)
        || Row::all().iter().any(|row| row.name() == name)
        || scenarios.iter().any(|scenario| scenario.is_named(name))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Program;
    use crate::settings::{FULL, QUICK};

    fn selection(only: &[&str], settings: &Settings) -> Result<Selection> {
        Selection::new(&only.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), settings)
    }

    /// Returns the name and the rounds of each selected scenario.
    fn rounds(only: &[&str], settings: &Settings) -> Vec<(&'static str, usize)> {
        let scenarios = selection(only, settings).unwrap().scenarios;
        scenarios.iter().map(|(scenario, rounds)| (scenario.name, *rounds)).collect()
    }

    fn count(only: &[&str], prefix: &str) -> usize {
        rounds(only, &QUICK).iter().filter(|(name, _)| name.starts_with(prefix)).count()
    }

    #[test]
    fn named_measurements_are_selected() {
        let one = selection(&["put-1000", "failover"], &QUICK).unwrap();
        assert_eq!(one.rows.iter().map(Row::name).collect::<Vec<_>>(), ["put-1000"]);
        assert!(!one.has_limits);
        assert_eq!(rounds(&["put-1000", "failover"], &QUICK), [("failover", 1)]);
        let kind = selection(&["get"], &QUICK).unwrap();
        assert_eq!(kind.rows.len(), 3);
        assert_eq!(selection(&[], &FULL).unwrap().rows.len(), Row::all().len());
        assert!(selection(&["putt"], &QUICK).is_err());
    }

    #[test]
    fn headline_repeats_long_scenarios_only_if_they_are_named() {
        assert!(HEADLINE.into_iter().all(|name| is_known(name, &[])));
        let found = rounds(&["headline", "memory"], &Settings { rounds: 5, ..QUICK });
        let once = ["failover", "restart-1m", "restart-10m"].map(|name| (name, 1));
        assert_eq!(found[..3], once);
        assert_eq!(found[3..5], [("watch-prefix", 5), ("kubernetes", 5)]);
        assert_eq!(found[5..8], [("member-join", 1), ("one-client", 1), ("memory", 5)]);
        assert_eq!(found[8..], [("cloud-regions-3", 1), ("cloud-silent-leader", 1)]);
    }

    #[test]
    fn costs_are_measured_only_if_they_are_named() {
        let costs = |only| count(only, "cost-");
        assert_eq!([costs(&[]), costs(&["cost-backup"]), costs(&["costs"])], [0, 1, 6]);
    }

    #[test]
    fn cloud_scenarios_are_measured_only_if_they_are_named() {
        let clouds = |only| count(only, "cloud-");
        assert_eq!([clouds(&[]), clouds(&["cloud-zones-5"]), clouds(&["cloud"])], [0, 1, 5]);
    }

    #[test]
    fn large_store_is_measured_only_if_it_is_named() {
        let has = |only| rounds(only, &QUICK).contains(&("large-store", 1));
        assert_eq!(
            [has(&[]), has(&["costs", "headline"]), has(&["large-store"])],
            [false, false, true]
        );
    }

    #[test]
    fn released_name_control_plane_selects_kubernetes() {
        assert_eq!(rounds(&["control-plane"], &QUICK), [("kubernetes", 1)]);
    }

    #[test]
    fn help_lists_every_scenario() {
        let help = Program::command().find_subcommand_mut("compare").unwrap().render_help();
        let help = help.to_string();
        let words: Vec<_> = help.split([' ', ',', ';', '\n']).collect();
        for Scenario { name, .. } in scenarios::all(&QUICK) {
            assert!(words.contains(&name), "{name}");
        }
    }
}
