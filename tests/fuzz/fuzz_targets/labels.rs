//! Arbitrary app labels, parsed into gateway routes.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| bramble_fuzz::labels(data));
