//! The licence texts of the crates in the binary, which must accompany each copy of it.

use super::system::{Result, at, cargo, files, output};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FILE_PREFIXES: [&str; 4] = ["LICENSE", "LICENCE", "COPYING", "NOTICE"];

/// Returns a list of a target's crates, then each distinct text below the crates that have it.
pub fn of_dependencies(target: &str) -> Result<String> {
    let tree = ["tree", "--locked", "--package=raft-kv", "--edges=normal,no-proc-macro"];
    let tree =
        output(cargo().args(tree).args(["--prefix=none", "--color=never", "--target", target]))?;
    let linked: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let metadata = ["metadata", "--locked", "--format-version=1", "--filter-platform", target];
    let metadata: Value = serde_json::from_str(&output(cargo().args(metadata))?)?;
    let mut document = String::from(
        "The binary contains the Rust standard library (MIT OR Apache-2.0) and these crates:\n\n",
    );
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        // The project's own crates have a path after their version.
        if !linked.contains(name.as_str()) {
            continue;
        }
        document += &format!("{name}: {} {}\n", field("license"), field("repository"));
        let folder = Path::new(field("manifest_path")).with_file_name("");
        for path in files(&folder)?.into_iter().filter(|path| is_licence(path)) {
            let path = folder.join(path);
            let text = String::from_utf8_lossy(&at(&path, std::fs::read(&path))?).into_owned();
            texts.entry(text.trim().to_owned()).or_default().insert(name.clone());
        }
    }
    for (text, names) in texts {
        let names = Vec::from_iter(names).join("\n");
        document += &format!("\n{}\n{names}\n\n{text}\n", "=".repeat(80));
    }
    Ok(document)
}

fn is_licence(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
    FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS")
}
