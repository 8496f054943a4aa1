//! See [`fuzz::client_calls`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::client_calls(input));
