//! Writes the results for people and for programs.

mod caption;
mod distance;
pub mod docs;
mod json;
mod lines;
mod markdown;
mod plot;
mod plots;
mod spread;
pub mod text;

use std::path::Path;

pub use self::markdown::Extent;
use crate::error::{Context, Result};
use crate::findings::Findings;

/// Writes numbers, tables and plots into a directory.
pub fn write(findings: &Findings, out: &Path) -> Result {
    let file = |name: &str, text: &str| {
        let path = out.join(name);
        std::fs::write(&path, text).context(path.display())
    };
    file("compare.json", &format!("{:#}\n", json::findings(findings)))?;
    file("compare.md", &(docs::render(findings, Extent::All) + &plots::links(findings, "")))?;
    file("summary.md", &docs::render(findings, Extent::Summary))?;
    for chart in plots::all(findings) {
        file(chart.file_name, &chart.svg)?;
    }
    Ok(())
}
