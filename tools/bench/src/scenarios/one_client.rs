//! Measures what the disk writes for the puts of one client, from the first put of a new cluster on. Our log writes zeros ahead of
//! its batches until it is cut for the first time, and has files to use again.

use std::time::Duration;

use crate::cluster::MEMBERS;
use crate::error::Result;
use crate::findings::Figure;
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, count, micros};
use crate::settings::ScenarioSizes;
use crate::site::Site;

/// The least rate that is expected.
const PER_SECOND_MIN: u64 = 100;

pub fn title(sizes: &ScenarioSizes) -> String {
    format!("First {} puts of a new cluster, 1 client", count(sizes.single_puts as f64))
}

pub async fn measure(site: &Site<'_>) -> Result<Vec<Figure>> {
    let (young, young_p50) = half(site).await?;
    let (old, old_p50) = half(site).await?;
    Ok(vec![
        Figure::new("bytes written per put and member", young.midpoint(old), bytes),
        Figure::new("bytes, first half", young, bytes),
        Figure::new("bytes, second half", old, bytes),
        Figure::new("p50, first half", young_p50, micros),
        Figure::new("p50, second half", old_p50, micros),
    ])
}

/// Does half of the puts. Returns the bytes that a member wrote for each, and their median latency.
async fn half(site: &Site<'_>) -> Result<(f64, f64)> {
    let (before, total) = (site.sample()?, site.sizes.single_puts / 2);
    let limit = Duration::from_secs(30 + total / PER_SECOND_MIN);
    let report = site.drive(Load::new(LoadKind::Put, 1), End::Requests { total, limit }).await?;
    let written = site.sample()?.since(&before).device.map_or(0, |device| device.bytes_written);
    Ok((written as f64 / MEMBERS as f64 / report.requests as f64, report.latency[0] as f64))
}
