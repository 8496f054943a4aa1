//! The rows of a comparison: one load each, measured at one system after the other.

use crate::load::{Load, LoadKind};
use crate::number_format::count;

/// Numbers of clients in a full run.
const CLIENTS: [u32; 5] = [1, 16, 64, 256, 1000];
/// A fixed rate that both systems can sustain, and the most requests in flight meanwhile.
const RATE: u32 = 2000;
const RATE_CLIENTS: u32 = 256;
/// Sizes of the values of `put-64-2k`, `put-64-4k` and `put-64-16k`, in KiB.
const LARGE_VALUE_KIB: [u32; 3] = [2, 4, 16];

/// The members that connections go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// All members in turn, the leader first.
    Spread,
    Leader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub load: Load,
    pub target: Target,
}

impl Row {
    fn spread(kind: LoadKind, clients: u32) -> Row {
        Row { load: Load::new(kind, clients), target: Target::Spread }
    }

    fn leader(clients: u32) -> Row {
        Row { target: Target::Leader, ..Row::spread(LoadKind::Put, clients) }
    }

    fn fixed_rate() -> Row {
        let mut row = Row::spread(LoadKind::Put, RATE_CLIENTS);
        row.load.rate = Some(RATE);
        row
    }

    fn large_values(kib: u32) -> Row {
        let mut row = Row::spread(LoadKind::Put, 64);
        row.load.value_bytes = kib << 10;
        row
    }

    pub fn has_large_values(&self) -> bool {
        self.value_kib() > 0
    }

    /// Returns the size of the values in whole KiB.
    fn value_kib(&self) -> u32 {
        self.load.value_bytes >> 10
    }

    pub fn name(&self) -> String {
        let kind = self.load.kind.name();
        match (self.load.rate, self.target) {
            (Some(rate), _) => format!("{kind}-rate-{rate}"),
            (None, Target::Leader) => format!("{kind}-{}-leader", self.load.clients),
            _ if self.has_large_values() => {
                format!("{kind}-{}-{}k", self.load.clients, self.value_kib())
            }
            (None, Target::Spread) => format!("{kind}-{}", self.load.clients),
        }
    }

    /// Describes the row with its clients.
    pub fn title(&self) -> String {
        let (kind, clients) = (self.load.kind.title(), self.load.clients);
        match (self.load.rate, self.target) {
            (Some(rate), _) => format!("{kind}, at a fixed {}/s", count(f64::from(rate))),
            (None, Target::Leader) => format!("{kind}, {clients} clients at the leader"),
            _ if self.has_large_values() => {
                format!("{kind} of {} KiB, {clients} clients", self.value_kib())
            }
            (None, Target::Spread) if clients == 1 => format!("{kind}, 1 client"),
            (None, Target::Spread) => format!("{kind}, {clients} clients"),
        }
    }

    /// Whether the null server is measured too.
    pub fn has_limit(&self) -> bool {
        matches!(self.load.kind, LoadKind::Put | LoadKind::Get)
            && self.load.rate.is_none()
            && self.target == Target::Spread
    }

    /// Lists the rows of a full run.
    pub fn all() -> Vec<Row> {
        let mut rows: Vec<Row> = LoadKind::ALL
            .iter()
            .flat_map(|kind| CLIENTS.map(|clients| Row::spread(*kind, clients)))
            .collect();
        let after_puts = CLIENTS.len();
        let more = [Row::leader(64), Row::leader(256), Row::fixed_rate()];
        rows.splice(after_puts..after_puts, more);
        // Last, because the checkpoints of their data would disturb later rows.
        rows.extend(LARGE_VALUE_KIB.map(Row::large_values));
        rows
    }

    /// Lists the rows of a quick run.
    pub fn few() -> Vec<Row> {
        let is_few = |row: &Row| match (row.load.kind, row.target) {
            (LoadKind::Put, Target::Leader) => row.load.clients == 256,
            (LoadKind::Put | LoadKind::Get, _) => {
                row.load.rate.is_some() || [1, 64, 256].contains(&row.load.clients)
            }
            _ => row.load.clients == 64,
        };
        Row::all().into_iter().filter(is_few).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_of_rows_are_unique() {
        let rows = Row::all();
        let names: BTreeSet<String> = rows.iter().map(Row::name).collect();
        assert_eq!(names.len(), rows.len());
        assert!(names.contains("put-256-leader") && names.contains("put-rate-2000"));
        assert!(names.contains("put-64-2k") && names.contains("put-64-16k"));
    }

    #[test]
    fn a_quick_run_has_every_load() {
        let few = Row::few();
        assert!(LoadKind::ALL.iter().all(|kind| few.iter().any(|row| row.load.kind == *kind)));
        assert!(few.len() <= 16, "{}", few.len());
    }
}
