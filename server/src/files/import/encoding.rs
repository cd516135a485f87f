//! Finds the encoding of a text file.
//!
//! A byte-order mark, the zeros of UTF-16, or valid UTF-8 throughout decide. Any other file has a legacy
//! encoding, which chardetng guesses from the words that are not ASCII. A guess from a few words is often wrong,
//! so it is accepted only if there are many, if they read the same in the common Latin encodings apart from
//! punctuation that stands where it belongs, or if the lines end as on an old Macintosh.

use std::collections::BTreeSet;
use std::io::BufRead;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{
    Encoding, MACINTOSH, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1250, WINDOWS_1252, WINDOWS_1254,
};
use indicatif::ProgressBar;

use super::input::Input;
use super::text::TextReader;
use crate::files::error::{FileError, Position, shown};
use crate::files::report::{Amount, Report};

/// The distinct words that make a guess reliable, and the most that are collected.
const WORDS_MIN: usize = 30;
const WORDS_MAX: usize = 2_000;
const WORD_BYTES_MAX: usize = 1_024;
/// These end a word. None is the second byte of a character in a legacy encoding.
const WORD_ENDS: &[u8] = b"\r\n\t ,;\"";

/// The encoding of the input; `named` is the value of `--encoding`.
pub(super) fn detect(
    input: &Input,
    named: Option<&'static Encoding>,
    report: Report,
) -> Result<&'static Encoding, FileError> {
    if input.head.starts_with(b"\xff\xfe\0\0") || input.head.starts_with(b"\0\0\xfe\xff") {
        return Err(FileError::Invalid(
            "the file is UTF-32\nSave it as UTF-8.".to_owned(),
        ));
    }
    match (Encoding::for_bom(&input.head), named) {
        (Some((marked, _)), Some(named)) if marked != named => {
            return Err(FileError::Invalid(format!(
                "the file's byte-order mark says {}, not {}\nLeave out --encoding.",
                marked.name(),
                named.name()
            )));
        }
        (Some((encoding, _)), _) | (None, Some(encoding)) => return Ok(encoding),
        (None, None) => {}
    }
    if let Some(encoding) = utf16(&input.head) {
        return Ok(encoding);
    }
    let Some(position) = first_invalid_utf8(input, report)? else {
        return Ok(UTF_8);
    };
    let words = foreign_words(input).map_err(FileError::unreadable)?;
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    for word in &words {
        detector.feed(word, false);
        detector.feed(b" ", false);
    }
    detector.feed(b"", true);
    let guess = detector.guess(None, Utf8Detection::Deny);
    let example = words.iter().find(|word| str::from_utf8(word).is_err());
    let example = example.map_or(&[][..], Vec::as_slice);
    let read_as =
        |encoding: &'static Encoding| shown(&encoding.decode_without_bom_handling(example).0);
    let has_mac_line_ends = input.head.contains(&b'\r') && !input.head.contains(&b'\n');
    let Some(encoding) = confirmed(guess, &words, has_mac_line_ends) else {
        let mut candidates = vec![WINDOWS_1252, WINDOWS_1250, MACINTOSH];
        candidates
            .retain(|other| read_as(other) != read_as(guess) && decoded(other, example).is_some());
        candidates.insert(0, guess);
        let choices = candidates.iter().map(|encoding| {
            let name = encoding.name().to_lowercase();
            format!("If {} is right, add --encoding {name}.", read_as(encoding))
        });
        return Err(FileError::At(
            position,
            format!(
                "the text is not UTF-8, and its encoding is ambiguous\n{} Otherwise name another encoding, such \
                 as windows-1251, gbk or shift_jis.",
                Vec::from_iter(choices).join(" ")
            ),
        ));
    };
    report.note(&format!(
        "the encoding is taken as {}, so {position} has {} (--encoding)",
        encoding.name(),
        read_as(encoding)
    ));
    Ok(encoding)
}

/// UTF-16 without a byte-order mark: ASCII characters put zeros into every second byte.
fn utf16(head: &[u8]) -> Option<&'static Encoding> {
    let zeros = |first| {
        head.iter()
            .skip(first)
            .step_by(2)
            .filter(|byte| **byte == 0)
            .count()
    };
    let is_zero_side = |side, other| zeros(side) * 8 > head.len() && zeros(other) * 8 < zeros(side);
    [(1, 0, UTF_16LE), (0, 1, UTF_16BE)]
        .into_iter()
        .find_map(|(side, other, encoding)| is_zero_side(side, other).then_some(encoding))
}

fn first_invalid_utf8(input: &Input, report: Report) -> Result<Option<Position>, FileError> {
    let bar = report.bar("checking", Amount::Bytes(input.bytes));
    let (mut reader, mut piece) = (TextReader::new(input, UTF_8, &bar)?, String::new());
    loop {
        match reader.read_piece(&mut piece) {
            Ok(true) => piece.clear(),
            Ok(false) => return Ok(None),
            Err(FileError::At(position, _)) => return Ok(Some(position)),
            Err(other) => return Err(other),
        }
    }
}

/// The first distinct words with a byte outside ASCII, in the order of the file.
fn foreign_words(input: &Input) -> std::io::Result<Vec<Vec<u8>>> {
    let mut reader = input.reader(&ProgressBar::hidden())?;
    let (mut words, mut seen, mut word) = (Vec::new(), BTreeSet::new(), Vec::new());
    while words.len() < WORDS_MAX {
        let bytes = reader.fill_buf()?;
        let length = bytes.len();
        for byte in if length == 0 { b"\n" } else { bytes } {
            if !WORD_ENDS.contains(byte) {
                word.extend((word.len() < WORD_BYTES_MAX).then_some(*byte));
                continue;
            }
            // A word that recurs with other numbers is no further evidence.
            let letters =
                || Vec::from_iter(word.iter().copied().filter(|byte| !byte.is_ascii_digit()));
            if !word.is_ascii() && word.len() < WORD_BYTES_MAX && seen.insert(letters()) {
                words.push(word.clone());
            }
            word.clear();
        }
        if length == 0 {
            break;
        }
        reader.consume(length);
    }
    Ok(words)
}

/// The word in an encoding, if it is plausible there.
fn decoded(encoding: &'static Encoding, word: &[u8]) -> Option<String> {
    let text = encoding.decode_without_bom_handling_and_without_replacement(word)?;
    is_plausible(&text).then(|| text.into_owned())
}

/// The word without the punctuation and the symbols of Windows-1252 that stand where such characters do. Other
/// encodings have letters for the same bytes.
fn without_western_symbols(word: &[u8]) -> Vec<u8> {
    let is_letter =
        |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphabetic() || *byte >= 0xc0);
    let is_digit = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_digit);
    let is_symbol = |at: usize| {
        let (before, rest) = word.split_at(at);
        let (byte, after) = rest.split_first().unwrap_or((&0, &[]));
        let (follows_letter, precedes_letter) =
            (is_letter(before.last()), is_letter(after.first()));
        let ending = after.split(|byte| !is_letter(Some(byte))).next();
        match byte {
            // ’ in `it’s`, `O’Brien`, `l’eau` and `’90s`
            0x92 => {
                matches!(
                    ending,
                    Some(b"s" | b"t" | b"d" | b"m" | b"re" | b"ve" | b"ll")
                ) || matches!(before, [b'O' | b'D' | b'd' | b'L' | b'l'])
                    || !follows_letter && !precedes_letter
                    || before.ends_with(b"s") && !precedes_letter
            }
            // ‘ “
            0x91 | 0x93 => !follows_letter && word.len() > 2,
            // … ” ™
            0x85 | 0x94 | 0x99 => !precedes_letter && word.len() > 2,
            // • – —
            0x95..=0x97 => !follows_letter && !precedes_letter,
            // € £ ¥ ° ± ½
            0x80 | 0xa3 | 0xa5 | 0xb0 | 0xb1 | 0xbd => {
                is_digit(before.last()) || is_digit(after.first())
            }
            _ => false,
        }
    };
    let kept = word.iter().enumerate().filter(|(at, _)| !is_symbol(*at));
    kept.map(|(_, byte)| *byte).collect()
}

/// The encoding that the words establish, if any.
fn confirmed(
    guess: &'static Encoding,
    words: &[Vec<u8>],
    has_mac_line_ends: bool,
) -> Option<&'static Encoding> {
    // A mixture of UTF-8 and another encoding is right in neither. Short words of two-byte encodings can be
    // valid UTF-8 by chance.
    let utf8_words = words
        .iter()
        .filter(|word| str::from_utf8(word).is_ok())
        .count();
    let by_chance = if guess.is_single_byte() {
        0
    } else {
        words.len() / 4
    };
    if utf8_words > by_chance {
        return None;
    }
    let is_common_latin = |word: &Vec<u8>| {
        let [west, central, turkish] =
            [WINDOWS_1252, WINDOWS_1250, WINDOWS_1254].map(|e| decoded(e, word));
        let letters = word
            .iter()
            .filter(|byte| byte.is_ascii_alphabetic())
            .count();
        // Below 0xA0, the code pages of DOS and the Macintosh have their letters.
        let has_no_rival = word.iter().all(|byte| !(0x80..0xa0).contains(byte));
        west.is_some()
            && west == central
            && west == turkish
            && has_no_rival
            && letters * 2 >= word.len()
    };
    let is_mac_latin = |word: &Vec<u8>| {
        let is_mostly_ascii = word.iter().filter(|byte| byte.is_ascii()).count() * 2 >= word.len();
        let is_latin =
            |c: char| c.is_ascii() || c.is_lowercase() || "ÄÅÇÉÑÖÜ’‘“”–—…£°\u{a0}".contains(c);
        is_mostly_ascii && decoded(MACINTOSH, word).is_some_and(|text| text.chars().all(is_latin))
    };
    if has_mac_line_ends && words.iter().all(is_mac_latin) {
        return Some(MACINTOSH);
    }
    let letters = Vec::from_iter(words.iter().map(|word| without_western_symbols(word)));
    let is_western = guess == WINDOWS_1252 || letters != words;
    if is_western && (letters.iter()).all(|word| word.is_ascii() || is_common_latin(word)) {
        return Some(WINDOWS_1252);
    }
    let implausible = words
        .iter()
        .filter(|word| decoded(guess, word).is_none())
        .count();
    (words.len() >= WORDS_MIN && implausible * 100 < words.len()).then_some(guess)
}

/// Whether a word lacks the marks of a wrong encoding: a control character, or a capital or a symbol between
/// two small letters.
fn is_plausible(word: &str) -> bool {
    let characters = Vec::from_iter(word.chars());
    let is_foreign =
        |c: char| !c.is_ascii() && !c.is_lowercase() && !"’´–—·\u{a0}\u{ad}".contains(c);
    let is_broken = |three: &[char]| matches!(three, [a, b, c] if a.is_lowercase() && is_foreign(*b) && c.is_lowercase());
    !word.contains(|c: char| c.is_control() && !c.is_ascii())
        && !characters.windows(3).any(is_broken)
}
