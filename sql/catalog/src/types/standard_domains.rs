//! The domains of information_schema, to which the queries of tools cast. Every database has them. They are not
//! stored, so no statement changes them.

use std::sync::LazyLock;

use pontoon_types::acl::{Grants, POSTGRES_ROLE};
use pontoon_types::defined::domain::{CheckDesc, DomainDesc};
use pontoon_types::{Oid, PgType, TypeDefinition, TypeDesc};

use crate::desc::INFORMATION_SCHEMA;

/// The low bits of the first domain's OID, below those of user objects. Stored SQL and columns refer to the domains
/// by their OIDs, so their order is part of the data format.
const FIRST_OID: u32 = 13_200;

const NOT_NEGATIVE: (&str, &str) = ("cardinal_number_domain_check", "(VALUE >= 0)");
const YES_OR_NO: (&str, &str) = (
    "yes_or_no_check",
    "((VALUE)::text = ANY ((ARRAY['YES'::character varying, 'NO'::character varying])::text[]))",
);

pub static STANDARD_DOMAINS: LazyLock<Vec<TypeDesc>> = LazyLock::new(|| {
    let now = "(now())::timestamp(2) with time zone";
    let all = [
        (
            "cardinal_number",
            PgType::new(Oid::INT4),
            Some(NOT_NEGATIVE),
            None,
        ),
        ("character_data", PgType::new(Oid::VARCHAR), None, None),
        ("sql_identifier", PgType::new(Oid::NAME), None, None),
        (
            "time_stamp",
            PgType::with_typmod(Oid::TIMESTAMPTZ, 2),
            None,
            Some(now),
        ),
        // The typmod of varchar(3).
        (
            "yes_or_no",
            PgType::with_typmod(Oid::VARCHAR, 7),
            Some(YES_OR_NO),
            None,
        ),
    ];
    let numbered = (FIRST_OID..).zip(all);
    let described = numbered.map(|(number, (name, base, check, default))| TypeDesc {
        oid: Oid(number).to_user_type(),
        name: name.to_owned(),
        schema: INFORMATION_SCHEMA,
        owner: POSTGRES_ROLE,
        comment: None,
        definition: TypeDefinition::Domain(DomainDesc {
            check_comments: Vec::new(),
            base,
            parent: None,
            not_null: false,
            default: default.map(str::to_owned),
            checks: Vec::from_iter(check.map(|(name, expr)| CheckDesc {
                oid: Oid::INVALID,
                name: name.to_owned(),
                expr: expr.to_owned(),
                not_valid: false,
                is_unenforced: false,
            })),
            collation: None,
        }),
        grants: Grants::default(),
    });
    described.collect()
});
