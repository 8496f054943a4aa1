//! Transparent huge pages, which this program uses only while it loads a large checkpoint.
//! The crate `allocator` disables them before `main`.
//!
//! A fault that clears a huge page takes as long as hundreds of small ones, which doubles the p99 of
//! puts. While no client waits, only the total time counts, and that is much lower.

use crate::base::limits::{HUGE_PAGES_BYTES_MIN, HUGE_PAGES_LIMIT_MIN};

/// Allows huge pages until it is dropped. Those that were mapped meanwhile stay.
pub struct HugePages(());

impl HugePages {
    /// Allows huge pages, if they pay for a store of this size and fit the memory limit.
    pub fn for_loading(store_bytes: u64, limit: u64) -> Option<HugePages> {
        are_useful(store_bytes, limit, rustix::param::page_size()).then(|| {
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

/// A huge page has 2 MiB only if a small one has 4 KiB. With pages of 64 KiB it has 512 MiB, so a
/// single partly used one could take half of the limit.
fn are_useful(store_bytes: u64, limit: u64, page_bytes: usize) -> bool {
    store_bytes >= HUGE_PAGES_BYTES_MIN && limit >= HUGE_PAGES_LIMIT_MIN && page_bytes == 4096
}

/// Sets whether the kernel follows the allocator's requests for huge pages. It may refuse to.
fn allow_huge_pages(#[allow(unused_variables, reason = "only Linux has them")] is_allowed: bool) {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(!is_allowed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_need_a_large_store_a_large_limit_and_pages_of_4_kib() {
        let (store, limit) = (HUGE_PAGES_BYTES_MIN, HUGE_PAGES_LIMIT_MIN);
        assert!(are_useful(store, limit, 4 << 10));
        assert!(!are_useful(store - 1, limit, 4 << 10));
        assert!(!are_useful(store, limit - 1, 4 << 10));
        assert!(!are_useful(store, limit, 16 << 10));
        assert!(!are_useful(store, limit, 64 << 10));
    }
}
