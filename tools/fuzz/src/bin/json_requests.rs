//! See [`fuzz::json_requests`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::json_requests(input));
