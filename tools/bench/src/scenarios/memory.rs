//! Measures the resident memory of members that hold values of 4 KiB, each written once.

use std::time::Duration;

use crate::error::Result;
use crate::findings::Figure;
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, short};
use crate::settings::ScenarioSizes;
use crate::site::Site;

/// Bytes of a value.
const VALUE_BYTES: u32 = 4 << 10;
/// Bytes of a key and its value.
const PAYLOAD_BYTES: u64 = 8 + VALUE_BYTES as u64;
const FILL_CLIENTS: u32 = 64;
const FILL_LIMIT: Duration = Duration::from_secs(300);

pub fn title(sizes: &ScenarioSizes) -> String {
    format!("{} in values of 4 KiB", bytes((sizes.memory_keys * PAYLOAD_BYTES) as f64))
}

/// Writes the keys, lets the members settle, and returns their mean resident memory.
pub async fn measure(site: &Site<'_>) -> Result<Vec<Figure>> {
    let keys = site.sizes.memory_keys;
    let fill = Load { keys, value_bytes: VALUE_BYTES, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let written = site.drive(fill, End::Keys { up_to: keys, limit: FILL_LIMIT }).await?.requests;
    tokio::time::sleep(site.sizes.window).await;
    let (resident, payload) = (site.sample()?.resident_bytes(), written * PAYLOAD_BYTES);
    Ok(vec![
        Figure::new("memory relative to the payload", resident / payload as f64, short),
        Figure::new("memory per member", resident, bytes),
    ])
}
