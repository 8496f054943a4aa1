//! Seeds that are generated for each run, because they hold keys or signatures, or follow a writer.

use std::path::PathBuf;

/// Returns the valid inputs of a target that are not stored in `seeds`.
pub fn generated_seeds(target: &str) -> Vec<Vec<u8>> {
    match target {
        "tokens" => crate::tokens::valid_inputs(),
        "key_files" => crate::key_files::valid_inputs(),
        "snapshot_files" => crate::snapshot_files::valid_inputs(),
        _ => Vec::new(),
    }
}

/// Writes the generated seeds of a target to the directory that `FUZZ_CORPUS` names, if it is set.
///
/// # Panics
/// If a file cannot be written.
pub fn write_generated_seeds(target: &str) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (number, seed) in generated_seeds(target).into_iter().enumerate() {
        let path = corpus.join(format!("generated_{number}"));
        std::fs::write(&path, seed)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
    }
}
