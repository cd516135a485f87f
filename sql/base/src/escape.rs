//! Decodes the Unicode escapes of literals and of `unistr`.

/// Appends an escaped code point as UTF-16, where two surrogates form a pair; `None` if it is zero or too
/// large.
pub fn push_code_point(code: u32, out: &mut Vec<u16>) -> Option<()> {
    match u16::try_from(code) {
        Ok(0) => return None,
        Ok(unit) => out.push(unit),
        Err(_) => out.extend_from_slice(char::from_u32(code)?.encode_utf16(&mut [0; 2])),
    }
    Some(())
}
