//! See [`fuzz::tokens`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: fuzz::write_generated_seeds("tokens"),
    |input: &[u8]| fuzz::tokens(input)
);
