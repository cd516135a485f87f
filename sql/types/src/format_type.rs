//! Types as SQL writes them: "character varying(10)", "timestamp(3) with time zone", "integer[]".

use pontoon_base::keywords::quoted;

use crate::defined::user::UserTypes;
use crate::oid::{Oid, PgType};
use crate::registry::registry;
use crate::typmod::{INTERVAL_FULL_PRECISION, interval_fields};

/// The name of a type in a message. [`exact`] differs only for `bit`.
pub fn format_type(ty: PgType, types: &dyn UserTypes) -> String {
    let Some(info) = registry().type_info(ty.oid) else {
        return if ty.oid == Oid::INVALID {
            "-".to_owned()
        } else {
            "???".to_owned()
        };
    };
    if info.category == 'A' && info.element != Oid::INVALID && !ty.oid.is_vector() {
        return format!(
            "{}[]",
            format_type(PgType::with_typmod(info.element, ty.typmod), types)
        );
    }
    // As in PostgreSQL, the typmods of character types and numeric are offset by 4 (`VARHDRSZ`).
    let modifier = ty.typmod;
    match ty.oid {
        Oid::BPCHAR if modifier < 0 => "bpchar".to_owned(),
        Oid::BPCHAR | Oid::VARCHAR if modifier >= 4 => {
            format!("{}({})", info.sql_name, modifier - 4)
        }
        Oid::BIT | Oid::VARBIT if modifier >= 0 => format!("{}({modifier})", info.sql_name),
        Oid::NUMERIC if modifier >= 4 => {
            let (precision, scale) = crate::typmod::numeric_parts(modifier);
            format!("numeric({precision},{scale})")
        }
        Oid::TIMESTAMP | Oid::TIMESTAMPTZ | Oid::TIME | Oid::TIMETZ if modifier >= 0 => {
            match info.sql_name.split_once(' ') {
                Some((head, tail)) => format!("{head}({modifier}) {tail}"),
                None => format!("{}({modifier})", info.sql_name),
            }
        }
        Oid::INTERVAL if modifier >= 0 => {
            let mut out = "interval".to_owned();
            out.push_str(interval_fields(modifier));
            let precision = modifier & 0xFFFF;
            if precision != INTERVAL_FULL_PRECISION {
                out.push_str(&format!("({precision})"));
            }
            out
        }
        oid if oid.underlying_user_type().is_some() => match types
            .user_type(oid)
            .map(|ty| (types.qualifier(ty), quoted(&ty.name)))
        {
            Some((Some(schema), name)) => format!("{}.{name}", quoted(schema)),
            Some((None, name)) => name.into_owned(),
            None => "???".to_owned(),
        },
        oid if let Some(schema) = types.member_qualifier(oid) => {
            format!("{}.{}", quoted(schema), info.name)
        }
        _ => info.sql_name.to_owned(),
    }
}

/// Implements `format_type(oid, typmod)`: a name that parses as the same type. So a `bit` without a length is
/// written `"bit"`, because unquoted `bit` parses as `bit(1)`.
pub fn exact(ty: PgType, types: &dyn UserTypes) -> String {
    let name = format_type(ty, types);
    match ty.oid {
        Oid::BIT | Oid::BIT_ARRAY if ty.typmod < 0 => name.replace("bit", "\"bit\""),
        _ => name,
    }
}

/// Implements `format_type(oid, NULL)`.
pub fn without_typmod(oid: Oid, types: &dyn UserTypes) -> String {
    match registry().type_info(oid) {
        Some(info) if oid.defining_object().is_none() => info.sql_name.to_owned(),
        _ => format_type(PgType::new(oid), types),
    }
}
