//! See [`fuzz::snapshot_files`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: fuzz::write_generated_seeds("snapshot_files"),
    |input: &[u8]| fuzz::snapshot_files(input)
);
