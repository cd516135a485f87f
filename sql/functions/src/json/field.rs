//! Finds a field in the text of a `jsonb` without parsing the others. That text is normalized: valid, with unique
//! keys, and with one blank after each colon and comma.

/// Splits off the first key or value.
fn split_item(text: &str) -> Option<(&str, &str)> {
    let (mut depth, mut is_quoted, mut bytes) = (0_usize, false, text.bytes().enumerate());
    loop {
        match bytes.next()? {
            (_, b'\\') => drop(bytes.next()),
            (_, b'"') => is_quoted = !is_quoted,
            _ if is_quoted => {}
            (at, b',' | b':' | b'}') if depth == 0 => return text.split_at_checked(at),
            (_, b'{' | b'[') => depth += 1,
            (_, b'}' | b']') => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
}

/// The content of a string without escapes.
pub(super) fn plain_string(text: &str) -> Option<&str> {
    text.strip_prefix('"')?
        .strip_suffix('"')
        .filter(|content| !content.contains('\\'))
}

/// The text of a field, empty if the object lacks it. `None` if only the parser can tell.
pub(super) fn field<'t>(object: &'t str, name: &str) -> Option<&'t str> {
    let mut rest = object.strip_prefix('{')?;
    loop {
        let (key, after_key) = split_item(rest)?;
        let (value, after_value) = split_item(after_key.strip_prefix(": ")?)?;
        match after_value {
            _ if plain_string(key)? == name => return Some(value),
            "}" => return Some(""),
            _ => rest = after_value.strip_prefix(", ")?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::field;

    #[test]
    fn nested_and_quoted_names_are_not_fields() {
        let object = r#"{"a": {"c": [1, {}]}, "b": "\\\", \"c\": }\\", "c": null}"#;
        assert_eq!(field(object, "a"), Some(r#"{"c": [1, {}]}"#));
        assert_eq!(field(object, "c"), Some("null"));
        assert_eq!(field(object, "d"), Some(""));
        assert_eq!(field(r#"{"\n": 1}"#, "\n"), None);
    }
}
