//! Transparent huge pages, which this program uses only while it loads a large checkpoint.
//!
//! A fault that clears a huge page takes as long as hundreds of small ones, which doubles the p99 of
//! puts. While no client waits, only the total time counts, and that is much lower.

use crate::base::limits::{HUGE_PAGES_BYTES_MIN, HUGE_PAGES_LIMIT_MIN};

/// Allows huge pages until it is dropped. Those that were mapped meanwhile stay.
pub struct HugePages(());

impl HugePages {
    /// Allows huge pages, if they pay for a store of this size and fit the memory limit.
    pub fn for_loading(store_bytes: u64, limit: u64) -> Option<HugePages> {
        (store_bytes >= HUGE_PAGES_BYTES_MIN && limit >= HUGE_PAGES_LIMIT_MIN).then(|| {
            allow_huge_pages(true);
            HugePages(())
        })
    }
}

impl Drop for HugePages {
    fn drop(&mut self) {
        allow_huge_pages(false);
    }
}

/// Sets whether the kernel follows the allocator's requests for huge pages. It may refuse to.
pub fn allow_huge_pages(
    #[allow(unused_variables, reason = "only Linux has them")] is_allowed: bool,
) {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(!is_allowed);
}
