//! Measures how the cost of a request grows with the number of keys and the size of values, and the
//! memory that a key takes.

use std::time::Duration;

use crate::error::Result;
use crate::findings::Figure;
use crate::generator::End;
use crate::interrupt::{self, failure_as_text};
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, count, micros, short};
use crate::row::{Row, Target};
use crate::settings::Windows;
use crate::site::{Site, block_on};
use crate::{measure, report};

/// Loads that are measured at each number of keys.
const KINDS: [LoadKind; 4] = [LoadKind::Get, LoadKind::Range, LoadKind::Count, LoadKind::Put];
const CLIENTS: u32 = 16;
/// Clients of ranges and counts, which may take a second of CPU each.
const FEW_CLIENTS: u32 = 4;
/// Clients that write the keys, and the least rate that is expected of them.
const FILL_CLIENTS: u32 = 256;
const FILL_PER_SECOND_MIN: u64 = 3000;
/// With fewer keys than this, a member's buffers take more memory than its keys.
const MEMORY_KEYS_MIN: u64 = 100_000;
/// Time before memory is read, in which the last writes are cleaned up.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// From this size on, a fixed number of values is written, not as many as a time allows: every
/// version stays in memory.
const LARGE_BYTES: u32 = 64 << 10;
const LARGE_TOTAL_BYTES: u32 = 128 << 20;
const LARGE_LIMIT: Duration = Duration::from_secs(30);

/// Writes a number of keys, and measures their memory and the CPU time of each kind of request.
pub fn keys(site: &mut Site<'_>, keys: u64, windows: Windows) -> Result<Vec<Figure>> {
    let resident = || {
        interrupt::sleep(SETTLE_TIME)?;
        Ok(site.sample()?.resident_bytes())
    };
    let empty = resident()?;
    let fill = Load { keys, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let limit = Duration::from_secs(30 + keys / FILL_PER_SECOND_MIN);
    block_on(site.drive(fill, End::Keys { up_to: keys, limit }))?;
    let per_key = (resident()? - empty) / keys as f64;
    let per_key = if keys < MEMORY_KEYS_MIN { f64::NAN } else { per_key };
    let (mut figures, mut failed) = (vec![Figure::new("memory per key", per_key, bytes)], 0);
    for kind in KINDS {
        let is_expensive = matches!(kind, LoadKind::Range | LoadKind::Count);
        let clients = if is_expensive { FEW_CLIENTS } else { CLIENTS };
        let row = Row { load: Load { keys, ..Load::new(kind, clients) }, target: Target::Spread };
        let measured = measure::measure(site.testbed, &row, &mut site.cluster, &[], windows);
        let cpu = match failure_as_text(measured)? {
            Ok(measured) => {
                failed += measured.load_report.errors();
                measured.cpu_micros_each()
            }
            Err(why) => {
                let system = site.cluster.system.name();
                report::text::note(&format!("{} at {system}: {why}", kind.name()));
                f64::NAN
            }
        };
        figures.push(Figure::new(format!("CPU µs per {}", kind.name()), cpu, short));
    }
    figures.push(Figure::new("failed requests", failed as f64, count));
    Ok(figures.into_iter().map(Figure::detail).collect())
}

/// Measures puts of values of one size.
pub fn values(site: &mut Site<'_>, value_bytes: u32, mut windows: Windows) -> Result<Vec<Figure>> {
    let load = Load { value_bytes, keys: 1000, ..Load::new(LoadKind::Put, CLIENTS) };
    let row = Row { load, target: Target::Spread };
    let end = if value_bytes < LARGE_BYTES {
        End::After(windows.measured)
    } else {
        windows.warm_up = windows.warm_up.min(Duration::from_millis(200));
        let total = u64::from(LARGE_TOTAL_BYTES / value_bytes);
        End::Requests { total, limit: LARGE_LIMIT }
    };
    let found = measure::measure_until(site.testbed, &row, &mut site.cluster, &[], windows, end)?;
    let (report, device) = (&found.load_report, found.usage.device);
    let written = device.map_or(f64::NAN, |device| found.each(device.bytes_written as f64));
    let figures = [
        Figure::rate("puts/s", report.per_second),
        Figure {
            show: short,
            ..Figure::rate("MB/s", report.per_second * f64::from(value_bytes) / 1e6)
        },
        Figure::new("CPU µs per put", found.cpu_micros_each(), short),
        Figure::new("p99", report.latency[1] as f64, micros),
        Figure::new("bytes written per put", written, bytes),
        Figure::new("failed puts", report.errors() as f64, count),
    ];
    Ok(figures.map(Figure::detail).into())
}
