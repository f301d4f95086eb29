//! Parses sizes, durations and numbers in Docker's formats.

use bramble_core::units::{parse_seconds, parse_size};

const MIB: u64 = 1 << 20;
/// The largest duration that Marathon accepts, in seconds.
const SECONDS_MAX: u64 = i32::MAX as u64;
/// The largest volume or memory size that Marathon's JSON can represent.
const BYTES_MAX: u64 = 1 << 60;
const CPUS_MAX: f64 = 1_000_000.0;

pub(crate) fn bytes(text: &str) -> Option<u64> {
    parse_size(text.trim()).filter(|bytes| *bytes <= BYTES_MAX)
}

/// Parses a size into MiB, rounded up.
pub(crate) fn mib(text: &str) -> Option<u64> {
    bytes(text).map(|bytes| bytes.div_ceil(MIB)).filter(|mib| *mib > 0)
}

/// Parses a duration such as `1m30s`, `500ms` or `10` into seconds. Rounds up, because Marathon
/// only supports whole seconds.
pub(crate) fn seconds(text: &str) -> Option<u64> {
    parse_seconds(text).filter(|seconds| *seconds <= SECONDS_MAX)
}

/// Parses a number of cores, rounded to three decimal places.
pub(crate) fn cpus(text: &str) -> Option<f64> {
    let cpus = (number(text.trim())? * 1000.0).round() / 1000.0;
    (cpus > 0.0 && cpus <= CPUS_MAX).then_some(cpus)
}

/// Parses a boolean, including YAML 1.1 spellings such as `yes` and `off`.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" | "true" | "1" | "t" | "yes" | "y" | "on" => Some(true),
        "false" | "0" | "f" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Parses digits with an optional decimal point. `parse` by itself would also accept `inf` and
/// `1e9`.
fn number(text: &str) -> Option<f64> {
    let text = text.trim_end();
    let is_decimal = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    text.parse::<f64>().ok().filter(|number| is_decimal && number.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_docker_reads_them() {
        for (text, want) in [
            ("512m", Some(512)),
            ("1.5g", Some(1536)),
            ("2GB", Some(2048)),
            ("512 MiB", Some(512)),
            ("1048577", Some(2)),
            ("0", None),
            ("", None),
            ("lots", None),
            ("1e3m", None),
            ("999999999999999999999g", None),
        ] {
            assert_eq!(mib(text), want, "{text}");
        }
        for (text, want) in [
            ("1m30s", Some(90)),
            ("500ms", Some(1)),
            ("10", Some(10)),
            ("1h", Some(3600)),
            ("0s", Some(0)),
            ("", None),
            ("s", None),
            ("soon", None),
            ("99999999h", None),
        ] {
            assert_eq!(seconds(text), want, "{text}");
        }
        assert_eq!(
            (cpus("0.50"), cpus("2"), cpus("0"), cpus("inf")),
            (Some(0.5), Some(2.0), None, None)
        );
        assert_eq!((flag("Yes"), flag("off"), flag("maybe")), (Some(true), Some(false), None));
    }
}
