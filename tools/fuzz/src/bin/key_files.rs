//! See [`fuzz::key_files`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: fuzz::write_generated_seeds("key_files"),
    |input: &[u8]| fuzz::key_files(input)
);
