//! See [`fuzz::compressed_values`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::compressed_values(input));
