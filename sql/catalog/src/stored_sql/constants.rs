//! The constants in stored SQL whose text depends on the session: dates, times and intervals, which are stored in
//! the default styles and with their offset, and the OID alias types such as `regclass`, which are stored as
//! numbers. Earlier releases store those by name.

use pontoon_parse::{CastLiteral, cast_literals};
use pontoon_types::defined::catalog_text::{
    is_oid_alias, parse_value, scalar_of, string_literal, value_text,
};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, io};

use crate::desc::FIRST_USER_OID;

/// Occurs in each text that has a constant of an OID alias type.
const ALIAS_CAST: &str = "'::reg";

/// Occurs in each text that has a constant of type `regrole`, or an array of those.
pub const ROLE_CAST: &str = "'::regrole";

/// The literals that are cast to a built-in type, each with that type.
fn constants_in(sql: &str) -> impl DoubleEndedIterator<Item = (CastLiteral, Oid)> {
    cast_literals(sql).into_iter().filter_map(|literal| {
        let ty = match registry().type_named(&literal.type_name)? {
            element if literal.is_array => registry().array_of(element)?,
            ty => ty,
        };
        Some((literal, ty))
    })
}

/// Writes the constants of the types that `is_wanted` by `write`, which also gets the present text. One that
/// does not parse, or for which `write` has no text, stays as it is.
fn rewritten(
    sql: &str,
    cx: &dyn EvalContext,
    is_wanted: impl Fn(Oid) -> bool,
    write: impl Fn(&Datum, PgType, &str) -> Option<String>,
) -> String {
    let mut out = sql.to_owned();
    for (literal, ty) in constants_in(sql).rev().filter(|(_, ty)| is_wanted(*ty)) {
        let ty = PgType::new(ty);
        let value = parse_value(&literal.text, ty, cx).ok();
        if let Some(text) = value.and_then(|value| write(&value, ty, &literal.text)) {
            out.replace_range(literal.bytes, &string_literal(&text));
        }
    }
    out
}

/// SQL with numbers for the constants of OID alias types.
pub fn with_alias_numbers(sql: &str, cx: &dyn EvalContext) -> String {
    rewritten(sql, cx, is_oid_alias, |value, ty, _| {
        Some(value_text(value, ty, cx))
    })
}

/// SQL in which the `regrole` constants that are stored as numbers have those that `map` gives.
pub fn with_role_numbers(sql: &str, map: &mut dyn FnMut(Oid) -> Oid) -> String {
    let mut out = sql.to_owned();
    let constants = constants_in(sql).rev();
    for (literal, _) in constants.filter(|(_, ty)| scalar_of(*ty) == Oid::REGROLE) {
        // The bounds of an array, as in `[0:1]={10,16384}`, are no roles.
        let start = literal.text.find('{').unwrap_or_default();
        let (bounds, items) = literal.text.split_at(start);
        let mut text = bounds.to_owned();
        for item in items.split_inclusive(['{', ',', '}']) {
            let (word, end) = item.split_at(item.trim_end_matches(['{', ',', '}']).len());
            text += &word
                .parse()
                .map_or(word.to_owned(), |oid| map(Oid(oid)).0.to_string());
            text += end;
        }
        if text != literal.text {
            out.replace_range(literal.bytes, &string_literal(&text));
        }
    }
    out
}

/// SQL with names for the constants of OID alias types.
pub fn with_alias_names(sql: &str, cx: &dyn EvalContext) -> String {
    rewritten(sql, cx, is_oid_alias, |value, ty, _| {
        Some(io::to_text(value, ty.oid, cx))
    })
}

/// Stored SQL with its constants as the session of `cx` writes them.
pub(crate) fn with_session_constants(sql: &str, cx: &dyn EvalContext) -> String {
    let is_wanted = |ty| {
        let styled = [Oid::DATE, Oid::TIMESTAMP, Oid::TIMESTAMPTZ, Oid::INTERVAL];
        is_oid_alias(ty) || styled.contains(&scalar_of(ty))
    };
    rewritten(sql, cx, is_wanted, |value, ty, stored| {
        // A view may have `'1'::interval year`, which is not that value without its modifier.
        let is_value = ty.oid != Oid::INTERVAL || value_text(value, ty, cx) == stored;
        is_value.then(|| io::to_text(value, ty.oid, cx))
    })
}

/// The text and type of each constant of an OID alias type.
pub(crate) fn aliases_in(sql: &str) -> impl Iterator<Item = (String, Oid)> {
    let constants = constants_in(if sql.contains(ALIAS_CAST) { sql } else { "" });
    constants.filter_map(|(literal, ty)| is_oid_alias(ty).then_some((literal.text, ty)))
}

/// The relations, types, functions, collations and extensions that stored SQL depends on through its constants.
/// As in PostgreSQL, the elements of an array do not count.
pub(crate) fn objects_in(sql: &str) -> Vec<Oid> {
    let object = |(text, ty): (String, Oid)| {
        let oid = Oid(text.parse().ok().filter(|oid| *oid >= FIRST_USER_OID)?);
        match ty {
            Oid::REGCLASS | Oid::REGCOLLATION => Some(oid),
            Oid::REGPROC | Oid::REGPROCEDURE | Oid::REGCONFIG | Oid::REGDICTIONARY => {
                oid.extension().or(Some(oid))
            }
            Oid::REGTYPE => oid.defining_object(),
            Oid::REGOPER | Oid::REGOPERATOR => oid.extension(),
            _ => None,
        }
    };
    aliases_in(sql).filter_map(object).collect()
}
