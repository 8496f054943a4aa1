//! Reads a member's metrics and its audit log.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::cluster::Member;
use super::http1::Http;
use super::store::until;

/// Returns the value of each series, by its name with its labels.
pub fn metrics(member: &Member) -> BTreeMap<String, f64> {
    let (status, page) = Http::new(&member.endpoint()).get("/metrics");
    assert_eq!(status, 200);
    let lines = page.lines().filter(|line| !line.starts_with('#'));
    let series = lines.map(|line| line.rsplit_once(' ').unwrap());
    series.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

/// Adds up the series whose names contain all of these texts.
pub fn sum(member: &Member, texts: &[&str]) -> f64 {
    let is_meant = |name: &str| texts.iter().all(|text| name.contains(text));
    metrics(member).iter().filter(|(name, _)| is_meant(name)).map(|(_, value)| value).sum()
}

/// Waits for a record with this text, and returns all records.
pub async fn records_until(path: &Path, text: &str) -> Vec<Value> {
    let read = || fs::read_to_string(path).unwrap_or_default();
    until(text, async || read().rsplit_once('\n').is_some_and(|it| it.0.contains(text))).await;
    read().lines().map(|line| line.parse().unwrap()).collect()
}
