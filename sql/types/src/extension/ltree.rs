//! The extension ltree: paths of labels in a tree. A path is held as its text, which sorts label by label
//! because the dot is less than every character of a label.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::interruptible_chars;

use super::lquery::{LABEL_CHARS_MAX, LABELS_MAX, is_of_label, receive_text, send_text};
use crate::body::DatumResult;
use crate::other::utf8;
use crate::{Oid, OtherValue, TypeOps};

pub(crate) const LTREE: TypeOps = TypeOps {
    oid: Oid(0x300a_0002),
    input: parse,
    receive: |bytes| parse(receive_text(bytes)?),
    output: utf8,
    send: send_text,
};

pub fn parse(text: &str) -> DatumResult {
    let count = text.split('.').count();
    if count > LABELS_MAX {
        let message =
            format!("number of ltree labels ({count}) exceeds the maximum allowed ({LABELS_MAX})");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut label_chars = 0;
    for (position, c) in (1..).zip(interruptible_chars(text)) {
        if !is_of_label(c) && (c != '.' || label_chars == 0) {
            let message = format!("ltree syntax error at character {position}");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        label_chars = if c == '.' { 0 } else { label_chars + 1 };
        if label_chars > LABEL_CHARS_MAX {
            return Err(SqlError::new(
                SqlState::NAME_TOO_LONG,
                "label string is too long",
            ));
        }
    }
    if text.ends_with('.') {
        let error = SqlError::new(SqlState::SYNTAX_ERROR, "ltree syntax error");
        return Err(error.with_detail("Unexpected end of input."));
    }
    Ok(OtherValue::datum(LTREE.oid, text.as_bytes()))
}
