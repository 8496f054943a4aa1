//! The allocator's return of freed memory to the system. Only the program knows its allocator.

use std::sync::OnceLock;

static SWITCH: OnceLock<fn(bool)> = OnceLock::new();

/// Registers the function that makes the allocator return freed memory at once, or keep it briefly.
pub fn register_memory_return(switch: fn(bool)) {
    SWITCH.get_or_init(|| switch);
}

/// Calls that function, if there is one.
pub fn return_at_once(is_wanted: bool) {
    SWITCH.get().inspect(|switch| switch(is_wanted));
}
