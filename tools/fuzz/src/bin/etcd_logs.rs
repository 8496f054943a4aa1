//! See [`fuzz::etcd_logs`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz::etcd_logs(input));
