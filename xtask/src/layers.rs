//! Checks that the folders of a crate are layers, of which each uses only itself and lower ones.

use crate::{Finding, Source};

/// Returns the lines that use a higher layer, and the folders that are no layer. `layers` begins
/// with the lowest one. Files directly below `src` may use all layers, and no layer may use them.
pub fn check(sources: &[Source], layers: &[&str]) -> Vec<Finding> {
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let mut found = Vec::new();
    for source in sources.iter().filter(|source| !source.path.ends_with("/tests.rs")) {
        let path = source.path.split_once("/src/").map_or("", |(_, path)| path);
        let Some((folder, _)) = path.split_once('/') else { continue };
        let Some(own) = rank(folder) else {
            found.push(format!("{}: {folder} is no layer", source.path));
            continue;
        };
        let to_root = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        let is_higher = |used: &str| {
            let name = used.split(|it: char| !it.is_alphanumeric() && it != '_').next();
            name.and_then(rank).is_none_or(|used| used > own)
        };
        for (line, number) in source.lines.iter().zip(1..) {
            let code = line.split("//").next().unwrap_or_default().replace(&to_root, "crate::");
            if code.split("crate::").skip(1).any(is_higher) {
                found.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    found
}
