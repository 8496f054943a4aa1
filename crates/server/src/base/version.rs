//! The versions that a member reports.

/// The version of etcd whose API this is. Clients parse it, and decide by it which methods they use.
pub const API_VERSION: &str = "3.7.3";
/// The version of the cluster and of its storage, whose patch number is always 0 in etcd.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The build of this program. Several releases have the same [`VERSION`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Build {
    /// The git commit, if it is known.
    pub commit: Option<&'static str>,
}

impl Build {
    /// Returns the commit, or `unknown`.
    pub fn commit(self) -> &'static str {
        self.commit.unwrap_or("unknown")
    }

    /// Returns the version with the beginning of the commit, such as `0.1.0+53932d2a`.
    pub fn release(self) -> String {
        self.commit.map_or(VERSION.to_owned(), |commit| format!("{VERSION}+{commit:.8}"))
    }
}
