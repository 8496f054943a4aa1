//! Finds files of a crate that import each other in a cycle.

use crate::{Finding, Source};
use std::collections::BTreeMap;

/// Returns the modules that are in an import cycle or depend on one. `sources` are the files below
/// one crate's `src`. Only `use crate::` lines count, and a module may import from its ancestors.
pub fn check(sources: &[Source]) -> Vec<Finding> {
    let modules: Vec<String> = sources.iter().map(module).collect();
    let imported = |line: &String| {
        let path = line.strip_prefix("use crate::")?;
        modules.iter().filter(|module| path.starts_with(*module)).max_by_key(|module| module.len())
    };
    let mut imports = BTreeMap::new();
    for (source, module) in sources.iter().zip(&modules) {
        let used = source.lines.iter().filter_map(imported);
        imports.insert(module, used.filter(|used| !module.starts_with(*used)).collect::<Vec<_>>());
    }
    let is_leaf = |imports: &BTreeMap<_, Vec<_>>, module: &&String| {
        !imports[module].iter().any(|used| imports.contains_key(used))
    };
    while let Some(leaf) = imports.keys().copied().find(|module| is_leaf(&imports, module)) {
        imports.remove(leaf);
    }
    imports.into_keys().map(|module| module.trim_end_matches("::").to_owned()).collect()
}

/// Returns the module path of a file, with a trailing `::`.
fn module(source: &Source) -> String {
    let path = source.path.split_once("/src/").map_or("", |(_, path)| path);
    path.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::") + "::"
}
