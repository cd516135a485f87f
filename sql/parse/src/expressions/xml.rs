//! The XML functions, whose arguments have keywords. Each becomes the call of an internal function. A list of values
//! becomes a row, which passes on their types.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{CastKind, Expr, Value};
use sqlparser::tokenizer::{Span, Token};

use super::expr::{b_expr, expr, pg_catalog_call, string_value};
use super::type_name::type_name;
use crate::cursor::{Parse, Parser};
use crate::lexer::char_position;

/// The XML name for an identifier. A character that no name has there becomes `_xHHHH_`. The name of a column is
/// `fully_escaped`: it also loses its colons, and a leading `xml`.
fn xml_name(identifier: &str, fully_escaped: bool) -> String {
    let is_reserved = fully_escaped && identifier.to_ascii_lowercase().starts_with("xml");
    let mut name = String::new();
    for (at, c) in identifier.char_indices() {
        let is_kept = match c {
            ':' => at > 0 && !fully_escaped,
            '_' => !identifier
                .get(at..)
                .is_some_and(|rest| rest.starts_with("_x")),
            _ if at == 0 => c.is_alphabetic() && !is_reserved,
            _ => c.is_alphanumeric() || matches!(c, '.' | '-'),
        };
        match is_kept {
            true => name.push(c),
            false => name.push_str(&format!("_x{:04X}_", u32::from(c))),
        }
    }
    name
}

/// The identifier that an XML name stands for.
pub fn identifier_of_xml_name(name: &str) -> String {
    let mut parts = name.split("_x");
    let mut identifier = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let escaped = part.split_once('_').and_then(|(code, rest)| {
            Some((char::from_u32(u32::from_str_radix(code, 16).ok()?)?, rest))
        });
        match escaped {
            Some((c, rest)) => identifier.extend([c].into_iter().chain(rest.chars())),
            None => identifier.extend(["_x", part]),
        }
    }
    identifier
}

fn row(values: Vec<Expr>) -> Expr {
    Expr::Struct {
        values,
        fields: Vec::new(),
    }
}

/// `NAME identifier`.
fn written_name(p: &mut Parser<'_>) -> Parse<Expr> {
    p.expect_words(&["name"])?;
    let name = p.label()?;
    Ok(string_value(&xml_name(&name.value, false), name.span))
}

/// `value [AS name], ...` as a row of names and values in turn. `kind` is `attribute` or `element`.
fn named_values(p: &mut Parser<'_>, kind: &str) -> Parse<Expr> {
    let mut names = Vec::new();
    let pairs = p.commas(|p| {
        let (position, span, value) = (p.position(), p.peek().span, expr(p)?);
        let invalid = |message: String| {
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                .at(position)
                .into())
        };
        let column = match &value {
            Expr::Identifier(column) => Some(column),
            Expr::CompoundIdentifier(parts) => parts.last(),
            _ => None,
        };
        let name = match column {
            _ if p.eat(&["as"]) => xml_name(&p.label()?.value, false),
            Some(column) => {
                p.implied_aliases
                    .insert(p.index(), Some(column.value.clone()));
                xml_name(&column.value, true)
            }
            None => {
                return invalid(format!(
                    "unnamed XML {kind} value must be a column reference"
                ));
            }
        };
        if kind == "attribute" && names.contains(&name) {
            return invalid(format!(
                "XML attribute name \"{name}\" appears more than once"
            ));
        }
        let pair = [string_value(&name, span), value];
        names.push(name);
        Ok(pair)
    })?;
    Ok(row(pairs.into_flattened()))
}

/// The name, the attributes and the content of XMLELEMENT.
fn element(p: &mut Parser<'_>) -> Parse<Vec<Expr>> {
    let (name, mut attributes, mut content) = (written_name(p)?, row(Vec::new()), Vec::new());
    let mut has_more = p.eat_token(&Token::Comma);
    if has_more && p.eat(&["xmlattributes"]) {
        attributes = p.parens(|p| named_values(p, "attribute"))?;
        has_more = p.eat_token(&Token::Comma);
    }
    if has_more {
        content = p.commas(expr)?;
    }
    Ok(vec![name, attributes, row(content)])
}

/// The value, the version and the words after STANDALONE of XMLROOT. An omitted part is NULL.
fn root(p: &mut Parser<'_>, span: Span) -> Parse<Vec<Expr>> {
    let (value, null) = (expr(p)?, Expr::value(Value::Null));
    if !(p.eat_token(&Token::Comma) && p.eat(&["version"])) {
        return p.unexpected();
    }
    let version = if p.eat(&["no", "value"]) {
        null.clone()
    } else {
        expr(p)?
    };
    if !p.eat_token(&Token::Comma) {
        return Ok(vec![value, version, null]);
    }
    p.expect_words(&["standalone"])?;
    let choices: [&[&str]; 3] = [&["yes"], &["no", "value"], &["no"]];
    match choices.into_iter().find(|words| p.eat(words)) {
        Some(words) => Ok(vec![value, version, string_value(&words.join(" "), span)]),
        None => p.unexpected(),
    }
}

/// The path and the document of XMLEXISTS.
fn exists(p: &mut Parser<'_>) -> Parse<Vec<Expr>> {
    let passing_mode = |p: &mut Parser<'_>| p.eat(&["by", "ref"]) || p.eat(&["by", "value"]);
    let path = b_expr(p)?;
    p.expect_words(&["passing"])?;
    passing_mode(p);
    let document = b_expr(p)?;
    passing_mode(p);
    Ok(vec![path, document])
}

/// Parses DOCUMENT or CONTENT, and returns whether it is the first.
fn is_document(p: &mut Parser<'_>) -> Parse<bool> {
    match p.eat(&["document"]) {
        true => Ok(true),
        false => p.expect_words(&["content"]).map(|()| false),
    }
}

fn serialize(p: &mut Parser<'_>, span: Span) -> Parse<Expr> {
    if is_document(p)? {
        return Err(SqlError::unsupported("XMLSERIALIZE of a DOCUMENT")
            .at(char_position(span.start))
            .into());
    }
    let value = expr(p)?;
    p.expect_words(&["as"])?;
    Ok(Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(value),
        data_type: type_name(p)?,
        format: None,
    })
}

/// The arguments of the XML function `word`, as the call that it stands for.
pub(super) fn xml_form(p: &mut Parser<'_>, word: &str, span: Span) -> Parse<Expr> {
    let (function, args) = match word {
        "xmlconcat" => ("pontoon_xml_concat", p.commas(expr)?),
        "xmlelement" => ("pontoon_xml_element", element(p)?),
        "xmlexists" => ("xmlexists", exists(p)?),
        "xmlforest" => ("pontoon_xml_forest", vec![named_values(p, "element")?]),
        "xmlroot" => ("pontoon_xml_root", root(p, span)?),
        "xmlpi" => {
            let mut args = vec![written_name(p)?];
            args.extend(p.eat_token(&Token::Comma).then(|| expr(p)).transpose()?);
            ("pontoon_xml_pi", args)
        }
        "xmlparse" => {
            let function = if is_document(p)? {
                "pontoon_xml_document"
            } else {
                "pontoon_xml_content"
            };
            let value = expr(p)?;
            // PostgreSQL keeps white space with either clause.
            let _ = p.eat(&["preserve", "whitespace"]) || p.eat(&["strip", "whitespace"]);
            (function, vec![value])
        }
        _ => return serialize(p, span),
    };
    Ok(pg_catalog_call(function, span, args))
}
