//! Letters and their cases as in Unicode 17, whichever version the compiler's library has.
//!
//! Index entries are computed from them, and a write finds an old entry by computing it again. So a character that
//! a later version has added stays unassigned: it is no letter, has no case, and is the case of no other.

/// Whether only a later version knows the character as a letter, a number, or a mark that case mapping skips.
fn is_later(c: char) -> bool {
    matches!(u32::from(c),
        0x558 | 0x58B..=0x58C | 0x5C8..=0x5C9 | 0xB53..=0xB54 | 0x1ADE..=0x1ADF | 0x1AEC..=0x1AF0
        | 0x208F | 0x209D..=0x209F | 0xA7DD | 0xA7E2 | 0xAB6C..=0xAB6D | 0x107BB..=0x107BF
        | 0x10EC9..=0x10ECF | 0x10ED9..=0x10EEE | 0x10EF0..=0x10EF9 | 0x11B0A | 0x11DF0..=0x11DF1
        | 0x1246F | 0x12475..=0x1247F | 0x12550..=0x12686 | 0x18CD6..=0x18CDA | 0x18D1F..=0x18D20
        | 0x18E00..=0x19191 | 0x191A0..=0x191D2 | 0x1B123..=0x1B128 | 0x1B168 | 0x1D127..=0x1D128
        | 0x1D25B..=0x1D25C | 0x1D6A6 | 0x1DF1F..=0x1DF24 | 0x1DF2B..=0x1DF81 | 0x1DF90..=0x1DF96
        | 0x1DFCD..=0x1DFFF | 0x2B81E | 0x3D000..=0x3FC3F)
}

/// Whether the character is alphabetic.
pub fn is_alphabetic(c: char) -> bool {
    c.is_alphabetic() && !is_later(c)
}

/// Whether the character is alphabetic or numeric.
pub fn is_alphanumeric(c: char) -> bool {
    c.is_alphanumeric() && !is_later(c)
}

fn known_case(c: char, mapped: impl Iterator<Item = char> + Clone) -> impl Iterator<Item = char> {
    let is_known = !is_later(c) && !mapped.clone().any(is_later);
    mapped
        .filter(move |_| is_known)
        .chain((!is_known).then_some(c))
}

/// The full mapping of a character to lower case.
pub fn lowercase(c: char) -> impl Iterator<Item = char> {
    known_case(c, c.to_lowercase())
}

/// The full mapping of a character to upper case.
pub fn uppercase(c: char) -> impl Iterator<Item = char> {
    known_case(c, c.to_uppercase())
}

/// The text in lower case. The form of a sigma depends on its position.
pub fn lowercase_text(text: &str) -> String {
    let mut lower = String::with_capacity(text.len());
    for part in text.split_inclusive(is_later) {
        let (known, later) = part.split_at(part.trim_end_matches(is_later).len());
        lower.extend([&known.to_lowercase(), later]);
    }
    lower
}

/// The text in upper case.
pub fn uppercase_text(text: &str) -> String {
    text.chars().flat_map(uppercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checksum is that of the same properties in Rust 1.95, which built the first releases.
    #[test]
    fn every_character_has_its_properties_of_unicode_17() {
        let mut checksum = 0_u64;
        for c in '\0'..=char::MAX {
            let ends_word = |before: &str| lowercase_text(&format!("{before}{c}Σ")).ends_with('ς');
            let flags = [
                is_alphabetic(c),
                is_alphanumeric(c),
                ends_word(""),
                ends_word("a"),
            ];
            let cases = lowercase(c).chain(uppercase(c)).map(u64::from);
            for value in cases.chain(flags.map(u64::from)) {
                checksum = checksum.wrapping_mul(31).wrapping_add(value);
            }
        }
        assert_eq!(
            checksum,
            0x941b_c483_a9fe_38b1,
            "extend `is_later` for Unicode {:?}",
            char::UNICODE_VERSION
        );
    }
}
