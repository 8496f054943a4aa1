//! Compares two builds of Raft-KV in paired rounds, under the same load generator.
//!
//! Each measurement gets a new cluster, and the builds take turns at going first, so that neither
//! the history of a cluster nor a drift of the machine favours one.

use crate::arguments::Regression;
use crate::cluster::Testbed;
use crate::error::{Error, Result};
use crate::findings::{Figure, median};
use crate::interrupt;
use crate::programs::{Programs, existing, server_command};
use crate::settings::Settings;
use crate::subject::Subject;

/// The highest median ratio of CPU time that passes.
const CPU_RATIO_MAX: f64 = 1.10;

/// The figures of one round: those of the measured build, then those of the baseline.
type Pair = [Vec<Figure>; 2];

/// Prints the figures of both builds. Fails if any figure of CPU time grew too much.
pub fn run(options: &Regression) -> Result {
    interrupt::listen()?;
    let settings = Settings::sized(&options.setup);
    let subjects = options.only.iter().map(|name| Subject::named(name, &settings));
    let subjects = subjects.collect::<Result<Vec<_>>>()?;
    let baseline = server_command(&existing(&options.baseline)?);
    let mut testbed = Testbed::new(Programs::without_etcd(&options.setup)?, &options.setup)?;
    let builds = [testbed.programs.raft_kv_server.clone(), baseline];
    let mut regressions = Vec::new();
    for (name, subject) in options.only.iter().zip(&subjects) {
        println!("{name:<40}{:>12}{:>12}   median ratio (each round)", "raft-kv", "baseline");
        let mut pairs = Vec::new();
        for round in 0..options.rounds.get() {
            let mut pair = Pair::default();
            for build in [round % 2, 1 - round % 2] {
                testbed.programs.raft_kv_server.clone_from(&builds[build]);
                pair[build] = subject.measure(&testbed, &settings)?;
            }
            pairs.push(pair);
        }
        print(&pairs);
        regressions.extend(regressed(&pairs).map(|text| format!("{name}: {text}")));
    }
    match regressions.is_empty() {
        true => Ok(()),
        false => Err(Error(format!("{}; the limit is {CPU_RATIO_MAX:.2}", regressions.join("; ")))),
    }
}

/// Returns the ratio of the nth figure in each round.
fn ratios(pairs: &[Pair], n: usize) -> impl Iterator<Item = f64> {
    pairs.iter().map(move |[new, old]| new[n].value / old[n].value)
}

fn print(pairs: &[Pair]) {
    let text =
        |ratio: f64| if ratio.is_finite() { format!("{ratio:.3}") } else { "–".to_owned() };
    for (n, Figure { name, show, .. }) in pairs[0][0].iter().enumerate() {
        let [new, old] =
            [0, 1].map(|build| show(median(pairs.iter().map(|it| it[build][n].value))));
        let each = ratios(pairs, n).map(text).collect::<Vec<_>>().join(" ");
        println!("  {name:<38}{new:>12}{old:>12}   {} ({each})", text(median(ratios(pairs, n))));
    }
}

/// Describes each figure of CPU time whose median ratio is above the limit.
fn regressed(pairs: &[Pair]) -> impl Iterator<Item = String> {
    pairs[0][0].iter().enumerate().filter_map(|(n, Figure { name, .. })| {
        let ratio = median(ratios(pairs, n));
        (name.starts_with("CPU") && ratio > CPU_RATIO_MAX)
            .then(|| format!("{name} is {ratio:.3} times the baseline's"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::number_format::short;

    fn verdict(rounds: &[[f64; 2]]) -> Vec<String> {
        let figures =
            |value| vec![Figure::new("CPU µs", value, short), Figure::rate("rate", value)];
        regressed(&rounds.iter().map(|round| round.map(figures)).collect::<Vec<_>>()).collect()
    }

    #[test]
    fn cpu_time_fails_when_median_of_paired_ratios_exceeds_limit() {
        // The ratio of the medians would be 1.5.
        assert_eq!(verdict(&[[10.0, 10.0], [30.0, 20.0], [42.0, 40.0]]), [""; 0]);
        let failed = verdict(&[[10.0, 20.0], [23.0, 20.0], [12.0, 10.0]]);
        assert_eq!(failed, ["CPU µs is 1.150 times the baseline's"]);
    }
}
