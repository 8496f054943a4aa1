//! See [`fuzz::log_recovery`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::log_recovery(input));
