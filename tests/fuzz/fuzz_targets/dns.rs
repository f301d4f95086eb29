//! Arbitrary bytes as a DNS query.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| bramble_fuzz::dns(data));
