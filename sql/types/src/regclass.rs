//! Input and output of the OID alias types (regclass, regtype, regproc ...): from names to OIDs and back.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;

use crate::array::ArrayValue;
use crate::context::catalog::CatalogFunction;
use crate::datum::Datum;
use crate::defined::text_search::SearchObject;
use crate::io::quote_identifier;
use crate::load::{SUPPORT_FUNCTIONS, cataloged_function};
use crate::oid::{Oid, PgType};
use crate::registry::{EvalContext, Operator, registry};

/// Splits "schema.name" with quoted parts, folding what is not quoted.
pub(crate) fn split_name(text: &str) -> Result<Vec<String>, SqlError> {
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
        match chars.find(|c| !c.is_whitespace()) {
            None => return Ok(parts),
            Some('.') => while chars.next_if(|c| c.is_whitespace()).is_some() {},
            Some(_) => return Err(bad()),
        }
    }
}

/// Explains why no object has a name, if that is malformed or has more than `parts_max` parts. `kind` is
/// "relation" or "qualified".
pub fn check_name(text: &str, kind: &str, parts_max: usize) -> Result<(), SqlError> {
    let parts = split_name(text)?;
    let unquoted = Vec::from_iter(text.split('"').step_by(2)).join("x");
    let has_blank = unquoted
        .split('.')
        .any(|part| part.trim().contains(char::is_whitespace));
    if has_blank || (parts_max == 1 && parts.len() > 1) {
        return Err(SqlError::new(SqlState::INVALID_NAME, "invalid name syntax"));
    }
    if parts.len() > parts_max {
        let message = format!(
            "improper {kind} name (too many dotted names): {}",
            parts.join(".")
        );
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    Ok(())
}

/// The relation of a possibly qualified name.
pub(crate) fn relation(text: &str, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
    let parts = split_name(text)?;
    Ok(match parts.as_slice() {
        [name] => cx.catalog().relation_oid(None, name),
        [schema, name] | [_, schema, name] => cx.catalog().relation_oid(Some(schema), name),
        _ => None,
    })
}

/// The type of a name as format_type prints it or pg_type has it, perhaps with "[]" or a
/// modifier.
pub(crate) fn type_oid(text: &str, cx: &dyn EvalContext) -> Option<Oid> {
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

/// Fails unless the current role has USAGE on the schemas in the name of an object, and in its list of types.
pub fn check_schemas(text: &str, cx: &dyn EvalContext) -> Result<(), SqlError> {
    if !text.contains('.') {
        return Ok(());
    }
    let mut is_quoted = false;
    let names = text.split(|c| {
        is_quoted ^= c == '"';
        !is_quoted && matches!(c, '(' | ',' | ')' | '[')
    });
    for name in names {
        if let [.., schema, _] = split_name(name).unwrap_or_default().as_slice() {
            cx.types().check_qualifier(schema)?;
        }
    }
    Ok(())
}

/// Input of any type, for a text from the catalog: the names in it need no privilege on their schemas.
pub fn stored_input(text: &str, ty: PgType, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let error = match crate::io::input(text, ty, cx) {
        Err(error)
            if error.state == SqlState::INSUFFICIENT_PRIVILEGE
                && ty.oid.underlying_user_type().is_none() =>
        {
            error
        }
        read => return read,
    };
    let Some(element) = registry().element_of(ty.oid) else {
        return unchecked_input(text, ty.oid, cx);
    };
    let Datum::Array(names) = crate::io::input(text, PgType::new(Oid::TEXT_ARRAY), cx)? else {
        return Err(error);
    };
    let item = |name: &Datum| {
        name.as_str()
            .map_or(Ok(Datum::Null), |name| unchecked_input(name, element, cx))
    };
    let items = names.items.iter().map(item).collect::<Result<_, _>>()?;
    let dims = names.dims.clone();
    Ok(Datum::Array(
        ArrayValue {
            element,
            dims,
            items,
        }
        .into(),
    ))
}

/// Input of the reg types: a number, "-", or a name.
pub fn input(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    check_schemas(text, cx)?;
    unchecked_input(text, ty, cx)
}

fn unchecked_input(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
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
        Oid::REGPROC if functions(text, cx).is_ok_and(|all| all.len() > 1) => SqlError::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("more than one function named \"{text}\""),
        ),
        Oid::REGOPER if operators(text, cx).len() > 1 => SqlError::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("more than one operator named {text}"),
        ),
        Oid::REGOPER | Oid::REGOPERATOR => SqlError::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("operator does not exist: {text}"),
        ),
        _ => missing(SqlState::UNDEFINED_FUNCTION, "function"),
    })
}

/// The OID and the parameter types of each function that a possibly qualified name can mean.
fn functions(text: &str, cx: &dyn EvalContext) -> Result<Vec<(Oid, Vec<Oid>)>, SqlError> {
    let mut parts = split_name(text)?;
    let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
    let mut own = cx.types().user_functions_named(schema.as_deref(), &name);
    own.retain(|own| own.is_routine());
    let supporting = SUPPORT_FUNCTIONS.iter().filter(|f| {
        f.name == name
            && (f.oid.extension().is_none() || cx.types().finds_built_in(f.oid, schema.as_deref()))
    });
    let of_catalog = registry()
        .functions_named(&name)
        .iter()
        .copied()
        .chain(supporting)
        .filter(|f| own.is_empty() || schema.is_none() && !f.is_of_later_version());
    let members = registry().extension_functions_named(&name).iter().copied();
    let members = members.filter(|f| cx.types().finds_built_in(f.oid, schema.as_deref()));
    let built_in = of_catalog
        .chain(members)
        .map(|f| (f.oid, f.parameter_types()));
    Ok(built_in
        .chain(own.iter().map(|f| (f.oid, f.parameter_types.to_vec())))
        .collect())
}

/// The OID of the object that `text` names, if any. The reg type `ty` selects the kind of object.
pub fn lookup(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
    let found = find(text, ty, cx)?;
    match ty {
        _ if found.is_some() => {}
        Oid::REGCLASS => check_name(text, "relation", 3)?,
        Oid::REGROLE | Oid::REGNAMESPACE => check_name(text, "qualified", 1)?,
        Oid::REGPROC | Oid::REGOPER | Oid::REGCOLLATION => check_name(text, "qualified", 3)?,
        Oid::REGPROCEDURE => drop(name_and_types(text, cx)?),
        _ => {}
    }
    Ok(found)
}

fn find(text: &str, ty: Oid, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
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
        Oid::REGCONFIG => Some(SearchObject::Configuration.find(&split_name(text)?, cx.types())?),
        Oid::REGDICTIONARY => Some(SearchObject::Dictionary.find(&split_name(text)?, cx.types())?),
        Oid::REGCOLLATION => by_catalog(CatalogFunction::CollationOid, text)?,
        Oid::REGTYPE => type_oid(text, cx),
        Oid::REGNAMESPACE => cx.catalog().schema_oid(&last(text)?),
        Oid::REGPROC => match functions(text, cx)?.as_slice() {
            [(oid, _)] => Some(*oid),
            _ => None,
        },
        Oid::REGPROCEDURE => {
            // A name alone finds the function without parameters.
            let (name, wanted) = match text.contains('(') {
                true => name_and_types(text, cx)?,
                false => (text, Vec::new()),
            };
            let mut overloads = functions(name, cx).unwrap_or_default().into_iter();
            overloads.find_map(|(oid, types)| (types == wanted).then_some(oid))
        }
        Oid::REGROLE => by_catalog(CatalogFunction::RoleOid, &last(text)?)?,
        Oid::REGOPERATOR => operator_with_types(text, cx)?,
        _ => match operators(text, cx).as_slice() {
            [(oid, _)] => Some(*oid),
            _ => None,
        },
    })
}

/// The OID and the operands of each operator that a possibly qualified name can mean.
fn operators(text: &str, cx: &dyn EvalContext) -> Vec<(Oid, [Oid; 2])> {
    let (schema, name) = match text.trim().rsplit_once('.') {
        Some((schema, name)) => (split_name(schema).unwrap_or_default().pop(), name),
        None => (None, text.trim()),
    };
    let all = registry().operators_named(name).iter();
    let all = all.chain(registry().extension_operators_named(name));
    let defined = cx
        .types()
        .user_functions_named(schema.as_deref(), name)
        .into_iter();
    let defined = defined.filter(|own| own.as_operator().is_some());
    all.filter(|own| cx.types().finds_built_in(own.oid, schema.as_deref()))
        .map(|own| (own.oid, [own.left, own.right]))
        .chain(defined.map(|own| (own.oid, own.operands())))
        .collect()
}

/// Splits `name(type, ...)`. NONE stands for no type.
fn name_and_types<'t>(
    text: &'t str,
    cx: &dyn EvalContext,
) -> Result<(&'t str, Vec<Oid>), SqlError> {
    let malformed = |side| {
        SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("expected a {side} parenthesis"),
        )
    };
    let (name, types) = text.split_once('(').ok_or_else(|| malformed("left"))?;
    let types = types
        .trim_end()
        .strip_suffix(')')
        .ok_or_else(|| malformed("right"))?;
    // A comma within parentheses belongs to a modifier, as in `numeric(8,2)`.
    let mut depth = 0;
    let types = types.trim().split_terminator(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    });
    let types = types.map(|ty| match ty.trim() {
        none if none.eq_ignore_ascii_case("none") => Ok(Oid::INVALID),
        ty => type_oid(ty, cx).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("type \"{ty}\" does not exist"),
            )
        }),
    });
    Ok((name, types.collect::<Result<_, _>>()?))
}

/// The operator that is written as `name(left, right)`.
fn operator_with_types(text: &str, cx: &dyn EvalContext) -> Result<Option<Oid>, SqlError> {
    let (name, types) = name_and_types(text, cx)?;
    match *types {
        [left, right] => {
            let mut named = operators(name, cx).into_iter();
            Ok(named.find_map(|(oid, own)| (own == [left, right]).then_some(oid)))
        }
        [_] => Err(
            SqlError::new(SqlState::UNDEFINED_PARAMETER, "missing argument")
                .with_hint("Use NONE to denote the missing argument of a unary operator."),
        ),
        _ => Err(
            SqlError::new(SqlState::TOO_MANY_ARGUMENTS, "too many arguments")
                .with_hint("Provide two argument types for operator."),
        ),
    }
}

/// Output of the reg types.
pub(crate) fn output(oid: Oid, ty: Oid, cx: &dyn EvalContext, out: &mut String) {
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
                return out.push_str(&crate::format_type::without_typmod(oid, cx.types()));
            }
        }
        Oid::REGCONFIG => {
            if let Some(name) = SearchObject::Configuration.visible_name(oid, cx.types()) {
                return out.push_str(&name);
            }
        }
        Oid::REGDICTIONARY => {
            if let Some(name) = SearchObject::Dictionary.visible_name(oid, cx.types()) {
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
            if let Some(name) = cx.catalog().role_name(oid) {
                return quote_identifier(&name, cx, out);
            }
        }
        _ => {
            if let Some(own) = cx
                .types()
                .user_function(oid)
                .filter(|own| own.as_operator().is_some())
            {
                return out.push_str(&match ty {
                    Oid::REGOPERATOR => own.signature(cx.types()),
                    _ => own.visible_name(cx.types()),
                });
            }
            if let Some(operator) = registry().operator(oid) {
                return out.push_str(&operator_text(operator, ty == Oid::REGOPERATOR, cx));
            }
        }
    }
    out.push_str(itoa::Buffer::new().format(oid.0));
}

fn function_text(oid: Oid, with_types: bool, cx: &dyn EvalContext) -> Option<String> {
    let (name, types) = match cx.types().user_function(oid) {
        Some(own) => (own.visible_name(cx.types()), own.parameter_types.to_vec()),
        None => {
            let built_in = cataloged_function(oid)?;
            let name = match built_in.qualified() {
                (Some(_), _) => built_in.name.to_owned(),
                (None, name) => qualified(cx.types().member_qualifier(oid), &quoted(name)),
            };
            (name, built_in.parameter_types())
        }
    };
    Some(if with_types {
        name + &argument_list(&types, cx)
    } else {
        name
    })
}

fn qualified(schema: Option<&str>, name: &str) -> String {
    schema.map_or_else(
        || name.to_owned(),
        |schema| format!("{}.{name}", quoted(schema)),
    )
}

/// Without its types, an overloaded operator of pg_catalog is qualified, as in PostgreSQL.
fn operator_text(operator: &Operator, with_types: bool, cx: &dyn EvalContext) -> String {
    let schema = cx.types().member_qualifier(operator.oid);
    if with_types {
        return qualified(schema, operator.name)
            + &argument_list(&[operator.left, operator.right], cx);
    }
    let is_overloaded =
        operator.oid.extension().is_none() && operators(operator.name, cx).len() > 1;
    qualified(
        schema.or(is_overloaded.then_some("pg_catalog")),
        operator.name,
    )
}

/// The argument types of a function or an operator, as regprocedure and regoperator print them.
fn argument_list(types: &[Oid], cx: &dyn EvalContext) -> String {
    let name = |ty: &Oid| match *ty {
        Oid::INVALID => "NONE".to_owned(),
        ty => crate::format_type::without_typmod(ty, cx.types()),
    };
    format!("({})", types.iter().map(name).collect::<Vec<_>>().join(","))
}
