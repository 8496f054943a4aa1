//! The result for each bug, parsed from the output of its check, and the table of results.

use crate::Result;
use crate::process::Ran;
use std::fmt;
use std::time::Duration;

/// Maximum length of a simulator message in the table, in characters.
const MESSAGE_CHARS_MAX: usize = 100;

/// The result of planting a bug.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Caught(Caught),
    /// The check ran and did not report the bug, for this reason.
    NotCaught(String),
    /// No check ran, because the patch does not apply or does not compile.
    BrokenPatch(String),
}

/// The check that caught a bug.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Caught {
    /// The test's name, or the message of the simulator's rule.
    pub(crate) by: String,
    /// The failing seed, if the simulator caught the bug. Seeds start at 1, so this is also the
    /// number of runs that were needed.
    pub(crate) seed: Option<u64>,
}

/// Parses the simulator's output for `FAILED seed=7 after 8 runs: message`.
pub(crate) fn of_simulator(ran: &Ran) -> Result<Caught> {
    let failure = |line: &str| {
        let (seed, rest) = line.strip_prefix("FAILED seed=")?.split_once(' ')?;
        let by = rest.split_once(": ")?.1.chars().take(MESSAGE_CHARS_MAX).collect();
        Some(Caught { by, seed: Some(seed.parse().ok()?) })
    };
    ran.output.lines().find_map(failure).ok_or_else(|| match ran {
        Ran { killed: true, .. } => "the simulator timed out".into(),
        Ran { succeeded: true, .. } => "every simulator run passed".into(),
        _ => "the simulator failed without reporting a seed".into(),
    })
}

/// Returns whether the single test that `cargo test` ran passed.
///
/// # Errors
/// If the test does not exist or does not finish.
pub(crate) fn test_passed(ran: &Ran) -> Result<bool> {
    if ran.output.contains("test result: ok. 1 passed;") {
        Ok(true)
    } else if ran.output.contains("test result: FAILED. 0 passed; 1 failed;") {
        Ok(false)
    } else {
        Err("the test does not exist or did not finish".into())
    }
}

/// A row of the result table.
pub(crate) struct Row {
    pub(crate) bug: String,
    pub(crate) verdict: Verdict,
    /// The time for the rebuild and the check.
    pub(crate) elapsed: Duration,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (by, seed) = match &self.verdict {
            Verdict::Caught(Caught { by, seed }) => (by.clone(), *seed),
            Verdict::NotCaught(why) => (format!("NOT CAUGHT: {why}"), None),
            Verdict::BrokenPatch(why) => (format!("BROKEN PATCH: {why}"), None),
        };
        let by = by.replace('|', "\\|").replace('\n', " ");
        let runs = seed.map_or("-".into(), |seed| seed.to_string());
        write!(f, "| {} | {by} | {runs} | {:.1} |", self.bug, self.elapsed.as_secs_f64())
    }
}

/// Formats the results as a Markdown table, sorted by the name of the bug.
pub(crate) fn table(rows: &[Row]) -> String {
    let mut lines: Vec<String> = rows.iter().map(|row| format!("{row}\n")).collect();
    lines.sort();
    format!("| bug | caught by | runs | seconds |\n|---|---|--:|--:|\n{}", lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ran(succeeded: bool, output: &str) -> Ran {
        Ran { succeeded, killed: false, output: output.into() }
    }

    #[test]
    fn simulator_catches_a_bug_only_by_reporting_a_seed() {
        let failed = ran(false, "commit a seed 1\nFAILED seed=7 after 8 runs: n1: two leaders\n");
        let caught = Caught { by: "n1: two leaders".into(), seed: Some(7) };
        assert_eq!(of_simulator(&failed), Ok(caught));
        assert!(of_simulator(&ran(true, "2000 runs")).is_err());
        assert!(of_simulator(&ran(false, "FAILED after 9 runs: 3 histories undecided")).is_err());
    }

    #[test]
    fn missing_or_broken_test_neither_passes_nor_fails() {
        assert_eq!(test_passed(&ran(true, "test result: ok. 1 passed; 0 failed;")), Ok(true));
        assert_eq!(test_passed(&ran(false, "test result: FAILED. 0 passed; 1 failed;")), Ok(false));
        assert!(test_passed(&ran(true, "test result: ok. 0 passed; 0 failed;")).is_err());
        assert!(test_passed(&ran(false, "error: could not compile `raft`")).is_err());
    }

    #[test]
    fn table_shows_caught_and_missed_bugs() {
        let row = |bug: &str, verdict| Row { bug: bug.into(), verdict, elapsed: Duration::ZERO };
        let caught = Caught { by: "a | b".into(), seed: Some(3) };
        let table = table(&[
            row("wal", Verdict::NotCaught("timed out".into())),
            row("raft", Verdict::Caught(caught)),
        ]);
        let rows = "| raft | a \\| b | 3 | 0.0 |\n| wal | NOT CAUGHT: timed out | - | 0.0 |\n";
        assert!(table.ends_with(rows), "{table}");
    }
}
