//! The process's allocator: mimalloc, configured here and in `build.rs` for small memory limits.

// mimalloc's Rust crates have no safe way to set an option.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs before mimalloc's own constructor, whose first allocations would take two huge pages. The
/// program allows those later, where they pay.
#[cfg(target_os = "linux")]
#[used]
// SAFETY: the function has a constructor's signature, and only makes a system call.
#[unsafe(link_section = ".init_array.00100")]
static DISABLE_HUGE_PAGES: extern "C" fn() = {
    extern "C" fn disable() {
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
    disable
};

/// The number of `mi_option_purge_delay` in `mimalloc.h`.
const PURGE_DELAY: c_int = 15;
/// Milliseconds for which freed memory is kept. In mimalloc's default of a second, a busy member
/// frees and allocates a good part of its limit.
const PURGE_MILLISECONDS: c_long = 100;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
    fn mi_option_set(option: c_int, value: c_long);
    fn mi_collect(force: bool);
}

/// Makes freed memory return to the system soon. Must be called before any thread is started.
pub fn configure() {
    // SAFETY: the function checks the option's number, and no other thread reads the options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_MILLISECONDS) }
}

/// Returns freed memory to the system now, and sets whether later frees do so without a delay.
pub fn return_at_once(is_wanted: bool) {
    // SAFETY: mimalloc allows both calls on any thread. The option is one aligned word, which other
    // threads read anew for each decision.
    unsafe {
        // Without a delay, mimalloc no longer looks at memory that is waiting for one.
        mi_collect(true);
        mi_option_set(PURGE_DELAY, if is_wanted { 0 } else { PURGE_MILLISECONDS });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
        fn mi_good_size(size: usize) -> usize;
    }

    #[test]
    fn linked_mimalloc_has_no_large_pages() {
        // SAFETY: the function only computes a size.
        let size = unsafe { mi_good_size(385 << 10) };
        // A large page would have blocks of 448 KiB. The system's pages may have up to 64 KiB.
        assert_eq!(size, (385_usize << 10).next_multiple_of(rustix::param::page_size()));
    }

    #[test]
    fn number_of_the_purge_delay_is_that_of_the_linked_mimalloc() {
        // SAFETY: the function checks the option's number, and no test changes an option.
        let around = [-1, 0, 1].map(|offset| unsafe { mi_option_get(PURGE_DELAY + offset) });
        assert!(matches!(around, [0..1000, 1000, 0..1000]), "{around:?}");
    }
}
