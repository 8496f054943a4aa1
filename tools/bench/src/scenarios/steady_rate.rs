//! Measures the CPU time of puts that arrive at a fixed rate, far below the members' capacity.

use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::generator::{self, End};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::number_format::{micros, short};
use crate::scenarios::costs::without_errors;
use crate::site::Site;

/// Maximum number of puts in flight.
const CLIENTS: u32 = 256;
const VALUE_BYTES: u32 = 2 << 10;
/// The share of the rate that the members must sustain.
const RATE_SHARE_MIN: f64 = 0.9;

/// Starts `rate` puts a second at all members in turn. Samples the members while the load runs, so
/// that opening and closing its connections does not count.
pub fn measure(site: &Site<'_>, rate: u32) -> Result<Vec<Figure>> {
    let load =
        Load { rate: Some(rate), value_bytes: VALUE_BYTES, ..Load::new(LoadKind::Put, CLIENTS) };
    let (window, margin) = (2 * site.sizes.window, site.sizes.window / 4);
    let (raft_kv, end) = (&site.testbed.programs.raft_kv, End::After(window + 2 * margin));
    let generator = generator::start(&load, raft_kv, &site.endpoints, end)?;
    interrupt::sleep(margin)?;
    let before = site.sample()?;
    interrupt::sleep(window)?;
    let usage = site.sample()?.since(&before);
    let report = without_errors(generator.wait()?)?;
    if report.per_second < RATE_SHARE_MIN * f64::from(rate) {
        return Err(Error(format!("only {:.0} of {rate} puts/s succeeded", report.per_second)));
    }
    let puts = report.per_second * usage.seconds;
    Ok(vec![
        Figure::new("CPU µs per put", usage.cpu_micros / puts, short),
        Figure::new("context switches per put", usage.switches / puts, short),
        Figure::new("p50", report.latency[0] as f64, micros),
        Figure::new("p99", report.latency[1] as f64, micros),
    ])
}
