//! See [`fuzz::peer_messages`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::peer_messages(input));
