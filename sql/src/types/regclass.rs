//! Input and output of the OID alias types (regclass, regtype, regproc ...): from names to OIDs and back.

use super::datum::Datum;
use super::extension::unaccent;
use super::io::quote_identifier;
use super::load::{SUPPORT_FUNCTIONS, cataloged_function};
use super::oid::{Oid, PgType};
use super::registry::{EvalContext, registry};
use super::search::Configuration;
use crate::error::{SqlError, SqlState};

/// Splits "schema.name" with quoted parts, folding what is not quoted.
pub(super) fn split_name(text: &str) -> Result<Vec<String>, SqlError> {
    let bad = || SqlError::new(SqlState::INVALID_NAME, "invalid name syntax");
    let mut parts = Vec::new();
    let mut chars = text.trim().chars().peekable();
    loop {
        let mut part = String::new();
        if chars.peek() == Some(&'"') {
            chars.next();
            loop {
                match chars.next() {
                    Some('"') if chars.peek() == Some(&'"') => {
                        chars.next();
                        part.push('"');
                    }
                    Some('"') => break,
                    Some(c) => part.push(c),
                    None => return Err(bad()),
                }
            }
        } else {
            while let Some(c) = chars.next_if(|c| *c != '.') {
                if c == '"' {
                    return Err(bad());
                }
                part.push(c.to_ascii_lowercase());
            }
            part = part.trim().to_owned();
        }
        if part.is_empty() {
            return Err(bad());
        }
        parts.push(part);
        match chars.next() {
            None => return Ok(parts),
            Some('.') => {}
            Some(_) => return Err(bad()),
        }
    }
}

/// The relation of a possibly qualified name.
pub(super) fn relation(text: &str, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
    let parts = split_name(text)?;
    Ok(match parts.as_slice() {
        [name] => cx.catalog().relation_oid(None, name),
        [schema, name] | [_, schema, name] => cx.catalog().relation_oid(Some(schema), name),
        _ => None,
    })
}

/// The type of a name as format_type prints it or pg_type has it, perhaps with "[]" or a
/// modifier.
pub(super) fn type_oid(text: &str, cx: &dyn EvalContext) -> Option<Oid> {
    let mut name = text.trim();
    let mut array = false;
    while let Some(rest) = name.strip_suffix("[]") {
        array = true;
        name = rest.trim_end();
    }
    let without_modifier = match name.split_once('(') {
        Some((head, tail)) => {
            let after = tail.split_once(')').map_or("", |(_, t)| t);
            format!("{}{after}", head.trim_end())
        }
        None => name.to_owned(),
    };
    let oid = built_in_type(&without_modifier).or_else(|| {
        let mut parts = split_name(name).ok()?;
        let (name, schema) = (parts.pop()?, parts.pop());
        cx.types().user_type_named(schema.as_deref(), &name)
    })?;
    if array {
        registry().array_of(oid)
    } else {
        Some(oid)
    }
}

/// The built-in type of a name that may be quoted and qualified by pg_catalog.
fn built_in_type(text: &str) -> Option<Oid> {
    let parts = split_name(text).ok()?;
    let (name, may_be_keyword) = match parts.as_slice() {
        [name] => (name, !text.starts_with('"')),
        [schema, name] if schema == "pg_catalog" => (name, false),
        _ => return None,
    };
    match name.as_str() {
        // The keyword means bpchar.
        "char" if !may_be_keyword => Some(Oid::CHAR),
        name => registry().type_named(name),
    }
}

/// Input of the reg types: a number, "-", or a name.
pub(super) fn input(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    if text == "-" {
        return Ok(Datum::Oid(Oid::INVALID));
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        let number = text.parse::<u32>().map_err(|_| {
            SqlError::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("value \"{text}\" is out of range for type oid"),
            )
        })?;
        return Ok(Datum::Oid(Oid(number)));
    }
    let missing = |state: SqlState, what: &str| {
        SqlError::new(state, format!("{what} \"{}\" does not exist", text.trim()))
    };
    let found = lookup(text, ty, cx)?;
    found.map(Datum::Oid).ok_or_else(|| match ty {
        Oid::REGCLASS => missing(SqlState::UNDEFINED_TABLE, "relation"),
        Oid::REGTYPE => missing(SqlState::UNDEFINED_OBJECT, "type"),
        Oid::REGNAMESPACE => missing(SqlState::INVALID_SCHEMA_NAME, "schema"),
        Oid::REGDICTIONARY => missing(SqlState::UNDEFINED_OBJECT, "text search dictionary"),
        Oid::REGCOLLATION => SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("collation \"{text}\" for encoding \"UTF8\" does not exist"),
        ),
        Oid::REGROLE => missing(SqlState::UNDEFINED_OBJECT, "role"),
        Oid::REGOPER | Oid::REGOPERATOR => SqlError::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("operator does not exist: {text}"),
        ),
        _ => missing(SqlState::UNDEFINED_FUNCTION, "function"),
    })
}

/// The OID and the parameter types of each function that a possibly qualified name can mean.
fn functions<'a>(text: &str, cx: &'a dyn EvalContext) -> Result<Vec<(Oid, &'a [Oid])>, SqlError> {
    let mut parts = split_name(text)?;
    let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
    let own = cx.types().user_functions_named(schema.as_deref(), &name);
    let of_catalog = registry()
        .functions_named(&name)
        .iter()
        .filter(|_| schema.is_none() || own.is_empty());
    let members = registry().extension_functions_named(&name).iter();
    let members = members.filter(|f| cx.types().finds_built_in(f.oid, schema.as_deref()));
    let built_in = of_catalog.chain(members).map(|f| (f.oid, f.args));
    Ok(built_in
        .chain(own.iter().map(|f| (f.oid, &*f.parameter_types)))
        .collect())
}

/// The OID of the object that `text` names, if any. The reg type `ty` selects the kind of object.
pub(super) fn lookup(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
    let last = |text: &str| -> Result<String, SqlError> {
        Ok(split_name(text)?.pop().unwrap_or_default())
    };
    let by_catalog = |function, name: &str| {
        cx.catalog()
            .describe(function, &[Datum::text(name)])
            .map(|found| match found {
                Datum::Oid(oid) => Some(oid),
                _ => None,
            })
    };
    Ok(match ty {
        Oid::REGCLASS => relation(text, cx)?,
        Oid::REGCONFIG => Some(Configuration::named(&last(text)?)?.oid),
        Oid::REGDICTIONARY => {
            let name = last(text)?;
            dictionaries(cx).find_map(|(oid, own)| (own == name).then_some(oid))
        }
        Oid::REGCOLLATION => by_catalog("to_regcollation", text)?,
        Oid::REGTYPE => type_oid(text, cx),
        Oid::REGNAMESPACE => cx.catalog().schema_oid(&last(text)?),
        Oid::REGPROC => {
            let name = last(text)?;
            match functions(text, cx)?.as_slice() {
                [(oid, _)] => Some(*oid),
                [] => SUPPORT_FUNCTIONS
                    .iter()
                    .find(|f| f.name == name)
                    .map(|f| f.oid),
                _ => {
                    return Err(SqlError::new(
                        SqlState::AMBIGUOUS_FUNCTION,
                        format!("more than one function named \"{name}\""),
                    ));
                }
            }
        }
        Oid::REGPROCEDURE => {
            let (name, args) = text.split_once('(').unwrap_or((text, ")"));
            let args = args.trim_end().trim_end_matches(')');
            let wanted: Option<Vec<Oid>> = if args.trim().is_empty() {
                Some(Vec::new())
            } else {
                args.split(',').map(|ty| type_oid(ty, cx)).collect()
            };
            let mut overloads = functions(name, cx)?.into_iter();
            overloads.find_map(|(oid, types)| (Some(types) == wanted.as_deref()).then_some(oid))
        }
        Oid::REGROLE => by_catalog("to_regrole", &last(text)?)?,
        _ => {
            let name = text.trim().rsplit('.').next().unwrap_or("");
            match registry().operators_named(name) {
                [one] => Some(one.oid),
                _ => None,
            }
        }
    })
}

/// Output of the reg types.
pub(super) fn output(oid: Oid, ty: Oid, cx: &dyn EvalContext, out: &mut String) {
    if oid == Oid::INVALID {
        out.push('-');
        return;
    }
    match ty {
        Oid::REGCLASS => {
            if let Some((schema, name, visible)) = cx.catalog().relation_name(oid) {
                if !visible {
                    quote_identifier(&schema, cx, out);
                    out.push('.');
                }
                return quote_identifier(&name, cx, out);
            }
        }
        Oid::REGTYPE => {
            if registry().type_info(oid).is_some() {
                return out.push_str(&super::format_type::without_typmod(oid, cx.types()));
            }
        }
        Oid::REGCONFIG => {
            if let Ok(configuration) = Configuration::by_oid(oid) {
                return out.push_str(configuration.name);
            }
        }
        Oid::REGDICTIONARY => {
            if let Some((_, name)) = dictionaries(cx).find(|(own, _)| *own == oid) {
                return out.push_str(&name);
            }
        }
        Oid::REGCOLLATION => {
            if let Some(name) = cx.types().collation_name(oid) {
                return out.push_str(&name);
            }
        }
        Oid::REGNAMESPACE => {
            if let Some(name) = cx.catalog().schema_name(oid) {
                return quote_identifier(&name, cx, out);
            }
        }
        Oid::REGPROC | Oid::REGPROCEDURE => {
            if let Some(text) = function_text(oid, ty == Oid::REGPROCEDURE, cx) {
                return out.push_str(&text);
            }
        }
        Oid::REGROLE => {
            if let Ok(Datum::Text(name)) =
                cx.catalog().describe("pg_get_userbyid", &[Datum::Oid(oid)])
            {
                return quote_identifier(&name, cx, out);
            }
        }
        _ => {
            if let Some(operator) = registry().operators().find(|o| o.oid == oid) {
                return out.push_str(operator.name);
            }
        }
    }
    out.push_str(itoa::Buffer::new().format(oid.0));
}

fn dictionaries(cx: &dyn EvalContext) -> impl Iterator<Item = (Oid, String)> {
    let is_installed = cx.types().finds_built_in(unaccent::DICTIONARY, None)
        || cx.types().member_qualifier(unaccent::DICTIONARY).is_some();
    let of_extension = is_installed.then(|| (unaccent::DICTIONARY, "unaccent".to_owned()));
    Configuration::all()
        .iter()
        .map(Configuration::dictionary)
        .chain(of_extension)
}

fn function_text(oid: Oid, with_types: bool, cx: &dyn EvalContext) -> Option<String> {
    let (name, types) = match cx.types().user_function(oid) {
        Some(own) => (own.visible_name(cx.types()), &*own.parameter_types),
        None => cataloged_function(oid).map(|f| (f.name.to_owned(), f.args))?,
    };
    Some(if with_types {
        name + &argument_list(types, cx)
    } else {
        name
    })
}

/// The argument types of a function, as regprocedure prints them.
fn argument_list(types: &[Oid], cx: &dyn EvalContext) -> String {
    let name = |ty: &Oid| super::format_type(PgType::new(*ty), cx.types());
    format!("({})", types.iter().map(name).collect::<Vec<_>>().join(","))
}
