//! Reads the ISO 8601 forms in which programs write dates and timestamps, without allocating. The general
//! parser reads them too, several times more slowly.

use super::words::fraction_micros;

/// The fields of `YYYY-MM-DD[ HH:MM:SS[.F][Z|±HH[:MM]]]`. Their ranges are not checked, except the offset's.
pub(super) struct IsoFields {
    /// Year, month and day.
    pub(super) date: [i64; 3],
    /// Hours, minutes, seconds and microseconds.
    pub(super) time: Option<[i64; 4]>,
    /// Seconds east of UTC.
    pub(super) offset: Option<i32>,
}

fn number<const N: usize>(digits: [u8; N]) -> Option<i32> {
    digits.iter().try_fold(0, |number, digit| {
        digit
            .is_ascii_digit()
            .then(|| number * 10 + i32::from(digit - b'0'))
    })
}

/// `None` if the text has another form.
pub(super) fn read_iso(text: &str) -> Option<IsoFields> {
    let [y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2, ref rest @ ..] = *text.as_bytes() else {
        return None;
    };
    let date = [
        number([y1, y2, y3, y4])?,
        number([m1, m2])?,
        number([d1, d2])?,
    ]
    .map(i64::from);
    let [
        b' ' | b'T',
        h1,
        h2,
        b':',
        m1,
        m2,
        b':',
        s1,
        s2,
        ref rest @ ..,
    ] = *rest
    else {
        let (time, offset) = (None, None);
        return rest.is_empty().then_some(IsoFields { date, time, offset });
    };
    let [hours, minutes, seconds] =
        [number([h1, h2])?, number([m1, m2])?, number([s1, s2])?].map(i64::from);
    let (micros, zone) = match rest {
        [b'.', rest @ ..] => {
            let (digits, zone) =
                rest.split_at(rest.iter().take_while(|b| b.is_ascii_digit()).count());
            let digits = std::str::from_utf8(digits)
                .ok()
                .filter(|digits| (1..=9).contains(&digits.len()))?;
            (fraction_micros(digits), zone)
        }
        _ => (0, rest),
    };
    let offset = match *zone {
        [] => None,
        [b'Z'] => Some(0),
        [sign, h1, h2] => Some(offset(sign, number([h1, h2])?, 0)?),
        [sign, h1, h2, b':', m1, m2] => Some(offset(sign, number([h1, h2])?, number([m1, m2])?)?),
        _ => return None,
    };
    let time = Some([hours, minutes, seconds, micros]);
    Some(IsoFields { date, time, offset })
}

fn offset(sign: u8, hours: i32, minutes: i32) -> Option<i32> {
    let seconds = (hours < 16 && minutes < 60).then_some(hours * 3600 + minutes * 60)?;
    match sign {
        b'+' => Some(seconds),
        b'-' => Some(-seconds),
        _ => None,
    }
}
