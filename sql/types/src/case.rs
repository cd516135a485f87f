//! lower, upper and initcap with one-to-one character mappings, as in the C library.
//!
//! Rust's string mappings differ: they choose the final form of sigma by position and expand some characters
//! (`ß` becomes `SS`).

use pontoon_base::interrupt::interruptible_chars;

use crate::unicode;

/// The lower case of a character.
pub fn lower_char(c: char) -> char {
    let mut mapped = unicode::lowercase(c);
    // only U+0130, I with a dot above, maps to two characters: an i and the dot
    mapped.next().unwrap_or(c)
}

/// The upper case of a character. One without a single-character mapping is unchanged, except Greek letters
/// with iota subscript, which map to iota adscript.
pub fn upper_char(c: char) -> char {
    let mut mapped = unicode::uppercase(c);
    if let (Some(one), None) = (mapped.next(), mapped.next()) {
        return one;
    }
    let offset = match c {
        '\u{1f80}'..='\u{1faf}' if c as u32 & 8 == 0 => 8,
        '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
        _ => 0,
    };
    char::from_u32(c as u32 + offset).unwrap_or(c)
}

/// Numeric characters other than digits: superscripts, fractions, circled and parenthesized numbers.
fn is_non_digit_number(c: char) -> bool {
    matches!(c,
        '\u{b2}' | '\u{b3}' | '\u{b9}' | '\u{bc}'..='\u{be}' | '\u{2070}'..='\u{2089}'
        | '\u{2150}'..='\u{215f}' | '\u{2189}' | '\u{2460}'..='\u{249b}' | '\u{24ea}'..='\u{24ff}'
        | '\u{2776}'..='\u{2793}' | '\u{2cfd}' | '\u{3192}'..='\u{3195}' | '\u{3220}'..='\u{3229}'
        | '\u{3248}'..='\u{324f}' | '\u{3251}'..='\u{325f}' | '\u{3280}'..='\u{3289}'
        | '\u{32b1}'..='\u{32bf}')
}

/// Whether the character is part of a word.
pub fn is_of_word(c: char) -> bool {
    unicode::is_alphabetic(c) || (unicode::is_alphanumeric(c) && !is_non_digit_number(c))
}

/// The text in lower case.
pub fn lower(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        interruptible_chars(text).map(lower_char).collect()
    }
}
