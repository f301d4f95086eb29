//! The message by which the runner recognizes a skipped test.
//!
//! Builds of the binaries also select this test, because it compiles quickly (see `tests/build.sh`).

#[test]
fn a_skip_names_only_the_missing_programs() {
    let skipped = std::panic::catch_unwind(|| {
        bramble_skip::require_programs(&["sh", "no-such-program"]);
    });
    let message = skipped.expect_err("the test is skipped").downcast::<String>().expect("text");
    assert_eq!(message.strip_prefix(bramble_skip::MARKER), Some("needs no-such-program"));
}
