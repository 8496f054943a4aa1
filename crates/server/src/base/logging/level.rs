//! The level of the log, which can change while the member runs.

use std::sync::{Mutex, OnceLock, PoisonError};
use tracing::Level;
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::reload::{Handle, Layer};

/// The target of the lines about users and logins, which are logged at every level.
pub const SECURITY: &str = "security";

/// The current level. Held while the filter is replaced.
static LEVEL: Mutex<Level> = Mutex::new(Level::INFO);
static FILTER: OnceLock<Handle<Targets, Registry>> = OnceLock::new();

/// Parses the name of a level. The names of etcd's other levels are accepted too.
pub fn parse_level(name: &str) -> Option<Level> {
    Some(match name.to_ascii_lowercase().as_str() {
        "debug" => Level::DEBUG,
        "" | "info" => Level::INFO,
        "warn" | "warning" => Level::WARN,
        "error" | "dpanic" | "panic" | "fatal" => Level::ERROR,
        _ => return None,
    })
}

/// Returns the filter for the log of this process.
pub(super) fn filter(level: Level) -> Layer<Targets, Registry> {
    let (filter, handle) = Layer::new(targets(level));
    if FILTER.set(handle).is_ok() {
        set_level(level);
    }
    filter
}

/// Returns the lowest level that is logged.
pub fn level() -> Level {
    *LEVEL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Changes the lowest level that is logged.
pub fn set_level(level: Level) {
    let mut current = LEVEL.lock().unwrap_or_else(PoisonError::into_inner);
    *current = level;
    if let Some(filter) = FILTER.get() {
        // It fails only if another subscriber was installed first, as in tests.
        let _ = filter.reload(targets(level));
    }
}

/// The crates of this workspace that log.
const OWN_CRATES: [&str; 3] = ["archive", "follow", "server"];

/// Libraries log only warnings and errors: below that, they describe each frame and each retry.
pub(super) fn targets(level: Level) -> Targets {
    let own = OWN_CRATES.map(|name| (name, level));
    let targets = Targets::new().with_default(level.min(Level::WARN)).with_targets(own);
    targets.with_target(SECURITY, level.max(Level::INFO))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn every_crate_that_can_log_is_listed() {
        let folder = |name| Path::new(env!("CARGO_MANIFEST_DIR")).join(name).read_dir().unwrap();
        let mut logging: Vec<_> = folder("..")
            .chain(folder("../../support"))
            .map(|entry| entry.unwrap().path())
            .filter(|path| {
                let manifest = std::fs::read_to_string(path.join("Cargo.toml")).unwrap_or_default();
                manifest.lines().any(|line| line.starts_with("tracing."))
            })
            .map(|path| path.file_name().unwrap().to_str().unwrap().replace('-', "_"))
            .collect();
        logging.sort();
        assert_eq!(logging, OWN_CRATES);
    }
}
