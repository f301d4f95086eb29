//! Parses sizes, durations and numbers in Docker's formats.

const MIB: u64 = 1 << 20;
/// The largest duration that Marathon accepts, in seconds.
const SECONDS_MAX: f64 = i32::MAX as f64;
const CPUS_MAX: f64 = 1_000_000.0;

/// Parses a size such as `64m`, `1.5g`, `512 MiB` or `100` into bytes.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let lower = lower.strip_suffix('b').unwrap_or(&lower);
    let lower = lower.strip_suffix('i').unwrap_or(lower);
    let units = [('k', 10), ('m', 20), ('g', 30), ('t', 40), ('p', 50)];
    let unit = units.iter().find_map(|(unit, shift)| Some((lower.strip_suffix(*unit)?, *shift)));
    let (digits, shift) = unit.unwrap_or((lower, 0));
    let size = number(digits)? * (1_u64 << shift) as f64;
    // This is the largest volume or memory size that Marathon's JSON can represent.
    (size <= (1_u64 << 60) as f64).then_some(size.ceil() as u64)
}

/// Parses a size into MiB, rounded up.
pub(crate) fn mib(text: &str) -> Option<u64> {
    bytes(text).map(|bytes| bytes.div_ceil(MIB)).filter(|mib| *mib > 0)
}

/// Parses a duration such as `1m30s`, `500ms` or `10` into seconds. Rounds up, because Marathon
/// only supports whole seconds.
pub(crate) fn seconds(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    let mut sum = 0.0;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (digits, tail) = rest.split_at(end);
        let end = tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(end);
        let factor = match unit.trim() {
            "w" => 604_800.0,
            "d" => 86_400.0,
            "h" => 3600.0,
            "m" => 60.0,
            "s" | "" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        sum += number(digits)? * factor;
        rest = tail;
    }
    (sum <= SECONDS_MAX).then_some(sum.ceil() as u64)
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
