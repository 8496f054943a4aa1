//! Summarizes the rounds of one figure by their median and range.

use crate::findings::median;
use crate::number_format::short;

/// The text in the place of a ratio, if the difference is within the spread.
pub const NO_DIFFERENCE: &str = "none";

/// The median and the range of a figure's rounds. The values are NaN if no round measured it.
pub struct Spread {
    pub median: f64,
    lowest: f64,
    highest: f64,
    measured_rounds: usize,
    rounds: usize,
}

impl Spread {
    /// Summarizes one value for each round. NaN stands for a round without a result.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Spread {
        let values: Vec<f64> = values.into_iter().collect();
        Spread {
            median: median(values.iter().copied()),
            lowest: values.iter().copied().fold(f64::NAN, f64::min),
            highest: values.iter().copied().fold(f64::NAN, f64::max),
            measured_rounds: values.iter().filter(|value| !value.is_nan()).count(),
            rounds: values.len(),
        }
    }

    pub fn overlaps(&self, other: &Spread) -> bool {
        self.lowest <= other.highest && other.lowest <= self.highest
    }

    /// Formats the median and the range: `5.20 ms (4.90–6.00)`.
    pub fn text(&self, show: fn(f64) -> String) -> String {
        figure_text(self.median, show) + &self.range_text(show)
    }

    /// Formats a quotient, without its median if the range includes 1.
    pub fn relative_text(&self) -> String {
        if (self.lowest..=self.highest).contains(&1.0) {
            format!("{NO_DIFFERENCE}{}", self.range_text(short))
        } else {
            self.text(short)
        }
    }

    fn range_text(&self, show: fn(f64) -> String) -> String {
        let Spread { measured_rounds, rounds, .. } = *self;
        let [lowest, highest] = [self.lowest, self.highest].map(|value| figure_text(value, show));
        let range = match (lowest.split_once(' '), highest.split_once(' ')) {
            _ if lowest == highest => String::new(),
            (Some((low, unit)), Some((high, other))) if unit == other => format!(" ({low}–{high})"),
            _ => format!(" ({lowest}–{highest})"),
        };
        if (1..rounds).contains(&measured_rounds) {
            format!("{range} in {measured_rounds} of {rounds} rounds")
        } else {
            range
        }
    }
}

/// Formats a figure. NaN means that it was not measured, and infinity that it timed out.
pub fn figure_text(value: f64, show: fn(f64) -> String) -> String {
    match value {
        _ if value.is_finite() => show(value),
        _ if value.is_nan() => "–".to_owned(),
        _ => "timed out".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::number_format::micros;

    #[test]
    fn text_shows_differing_units_and_missing_rounds() {
        let text = |values: [f64; 3]| Spread::of(values).text(micros);
        assert_eq!(text([900.0, 2000.0, 800.0]), "900 µs (800 µs–2.00 ms)");
        assert_eq!(text([100.0, f64::NAN, 300.0]), "200 µs (100–300) in 2 of 3 rounds");
        assert_eq!(text([f64::NAN; 3]), "–");
    }

    #[test]
    fn relative_cost_is_none_when_its_range_includes_one() {
        assert_eq!(Spread::of([0.9, 1.1, 1.2]).relative_text(), "none (0.900–1.20)");
        assert_eq!(Spread::of([1.1, 1.2, 1.3]).relative_text(), "1.20 (1.10–1.30)");
    }
}
