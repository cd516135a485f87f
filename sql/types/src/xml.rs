//! `xml`: a document or a fragment, held as its text. roxmltree decides what is well formed.
//!
//! No external entity or DTD is ever fetched.

use std::borrow::Cow;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_ample_stack;
use roxmltree::{Document, ParsingOptions};

use crate::datum::Datum;
use crate::registry::EvalContext;

/// The deepest nesting of elements, as in PostgreSQL's library.
const DEPTH_MAX: usize = 256;

/// Memory for each node of a parsed document.
const NODE_BYTES: usize = 128;

/// What a text must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum XmlForm {
    /// One root element.
    Document,
    /// Any sequence of elements and text, or a document.
    Content,
}

impl XmlForm {
    /// The form that the setting `xmloption` chooses.
    pub fn of_session(cx: &dyn EvalContext) -> Self {
        match cx.setting("xmloption").as_deref() {
            Some("document") => Self::Document,
            _ => Self::Content,
        }
    }

    fn invalid(self, detail: impl Into<String>) -> SqlError {
        match self {
            Self::Document => SqlError::new(SqlState::INVALID_XML_DOCUMENT, "invalid XML document"),
            Self::Content => SqlError::new(SqlState::INVALID_XML_CONTENT, "invalid XML content"),
        }
        .with_detail(detail.into())
    }
}

/// The attributes of the XML declaration of a text, if it has one, and the rest.
fn split_declaration(text: &str) -> (Option<&str>, &str) {
    let inside = text
        .strip_prefix("<?xml")
        .filter(|rest| rest.starts_with(char::is_whitespace));
    match inside.and_then(|rest| rest.split_once("?>")) {
        Some((attributes, rest)) => (Some(attributes), rest),
        None => (None, text),
    }
}

fn declared<'t>(attributes: &'t str, name: &str) -> Option<&'t str> {
    attributes.split_once(name)?.1.split(['"', '\'']).nth(1)
}

/// A text as PostgreSQL prints it: without an encoding, and without a declaration that says nothing else.
pub fn printed(text: &str) -> Cow<'_, str> {
    let (Some(attributes), rest) = split_declaration(text) else {
        return text.into();
    };
    match (
        declared(attributes, "version").unwrap_or("1.0"),
        declared(attributes, "standalone"),
    ) {
        ("1.0", None) => rest.strip_prefix('\n').unwrap_or(rest).into(),
        (version, None) => format!("<?xml version=\"{version}\"?>{rest}").into(),
        (version, Some(alone)) => {
            format!("<?xml version=\"{version}\" standalone=\"{alone}\"?>{rest}").into()
        }
    }
}

/// XMLROOT: a text with another declaration. `standalone` is `yes`, `no` or `no value`; `None` keeps the present one.
pub fn with_declaration(text: &str, version: Option<&str>, standalone: Option<&str>) -> String {
    let (attributes, rest) = split_declaration(text);
    let standalone = standalone.or_else(|| declared(attributes?, "standalone"));
    let standalone = standalone.filter(|own| *own != "no value");
    let standalone = standalone.map(|own| format!(" standalone=\"{own}\""));
    let version = version.unwrap_or("1.0");
    printed(&format!(
        "<?xml version=\"{version}\"{}?>{rest}",
        standalone.unwrap_or_default()
    ))
    .into_owned()
}

/// The greatest nesting of the elements of a text, found without recursion.
fn depth(text: &str) -> usize {
    let (mut open, mut deepest, mut rest) = (0_usize, 0, text);
    while let Some((_, tag)) = rest.split_once('<') {
        let skipped = [("!--", "-->"), ("![CDATA[", "]]>"), ("?", "?>"), ("!", "")];
        if let Some((_, end)) = skipped
            .into_iter()
            .find(|(start, _)| tag.starts_with(start))
        {
            rest = tag.split_once(end).map_or("", |(_, after)| after);
            continue;
        }
        let mut quote = None;
        let is_end = |c: char| {
            quote = match quote {
                None => matches!(c, '"' | '\'').then_some(c),
                open => open.filter(|own| *own != c),
            };
            c == '>' && quote.is_none()
        };
        let (inside, after) = tag.split_once(is_end).unwrap_or((tag, ""));
        open = if inside.starts_with('/') {
            open.saturating_sub(1)
        } else {
            open + usize::from(!inside.ends_with('/'))
        };
        (deepest, rest) = (deepest.max(open), after);
    }
    deepest
}

/// Parses a document and calls `read` with it. `form` names it in errors.
pub fn with_document<T>(
    text: &str,
    form: XmlForm,
    read: impl FnOnce(&Document<'_>) -> T,
) -> Result<T, SqlError> {
    if depth(text) > DEPTH_MAX + usize::from(form == XmlForm::Content) {
        return Err(form.invalid(format!("Elements can nest at most {DEPTH_MAX} deep.")));
    }
    let _memory =
        pontoon_base::memory_limit::reserve(text.matches(['<', '=']).count() * NODE_BYTES)?;
    let options = ParsingOptions {
        allow_dtd: true,
        ..ParsingOptions::default()
    };
    with_ample_stack(|| match Document::parse_with_options(text, options) {
        Ok(document) => Ok(read(&document)),
        Err(error) => Err(form.invalid(error.to_string())),
    })
}

/// The value of a text of that form.
pub fn parse(text: &str, form: XmlForm) -> Result<Datum, SqlError> {
    let (declaration, rest) = split_declaration(text);
    let as_document = with_document(text, form, |_| ());
    match (as_document, form) {
        (Err(_), XmlForm::Content) if !rest.contains("<!DOCTYPE") => {
            let declaration = declaration
                .map(|own| format!("<?xml{own}?>"))
                .unwrap_or_default();
            with_document(
                &format!("{declaration}<content-root>{rest}</content-root>"),
                form,
                |_| (),
            )?;
        }
        (checked, _) => checked?,
    }
    Ok(Datum::text(text))
}
