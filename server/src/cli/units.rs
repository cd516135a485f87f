//! Sizes and times with their units, for flags and the configuration file.

use std::time::Duration;

/// Parses `1048576`, `512MB`, `512 MiB` or `2g`. Units are powers of 1,024, as in PostgreSQL.
pub(super) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let (number, unit) = split(text);
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => Some(0),
        "k" | "kb" | "kib" => Some(10),
        "m" | "mb" | "mib" => Some(20),
        "g" | "gb" | "gib" => Some(30),
        "t" | "tb" | "tib" => Some(40),
        _ => None,
    };
    let (Some(number), Some(shift)) = (number, shift) else {
        return Err(
            "write a whole number of bytes, or with kB, MB, GB or TB, as in 512MB".to_owned(),
        );
    };
    let bytes = number.checked_mul(1 << shift);
    let bytes = bytes.and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| "this size is too large".to_owned())
}

/// Parses `90s`, `30m`, `1h` or `7d`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split(text);
    let unit_secs = match unit {
        "s" => 1,
        "m" | "min" => 60,
        "h" => 3_600,
        "d" => 24 * 3_600,
        _ => 0,
    };
    match number.and_then(|number| number.checked_mul(unit_secs)) {
        Some(secs @ 1..) => Ok(Duration::from_secs(secs)),
        _ => Err("write a number with s, m, h or d, as in 30m or 1h".to_owned()),
    }
}

/// The number (`None` unless it is a `u64`) and the letters of the unit after it.
fn split(text: &str) -> (Option<u64>, &str) {
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number).unwrap_or_default();
    (number.trim_end().parse().ok(), unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_their_unit() {
        for (text, expected) in [
            ("0", 0),
            ("17", 17),
            ("3kB", 3 << 10),
            ("512 MiB", 512 << 20),
            ("2g", 2 << 30),
        ] {
            assert_eq!(bytes::<u64>(text), Ok(expected), "{text}");
        }
        for text in ["", "MB", "-1", "1.5GB", "1 XB", "99999999TB"] {
            assert!(bytes::<u64>(text).is_err(), "{text}");
        }
    }
}
