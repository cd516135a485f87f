//! The catalog rows of row-level security: pg_policy and pg_policies.

use pontoon_base::error::SqlError;
use pontoon_bind::rights::policy::shown_condition;
use pontoon_catalog::access::policy::{PolicyDesc, StoredCondition};
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::listing::Listing;
use pontoon_types::acl::PUBLIC_ROLE;
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::definitions::with_bind_context;
use crate::row::*;

/// OID of pg_policy.
pub(crate) const PG_POLICY: u32 = 3256;

type Rows = Result<Vec<Row>, SqlError>;

/// `polqual` and `polwithcheck`.
fn conditions(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    policy: &PolicyDesc,
) -> Result<[Datum; 2], SqlError> {
    let shown = |condition: Option<&StoredCondition>| {
        let text = condition.map(|own| with_bind_context(s, cx, |cx| shown_condition(cx, own)));
        text.transpose().map(text_or_null)
    };
    Ok([shown(policy.using.as_ref())?, shown(policy.check.as_ref())?])
}

pub(crate) fn pg_policy(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in listing.tables(s) {
        for policy in &table.row_security.policies {
            let [using, check] = conditions(s, cx, policy)?;
            rows.push(vec![
                Datum::Oid(policy.oid),
                Datum::text(policy.name.as_str()),
                Datum::Oid(table.oid),
                Datum::text(policy.command.keyword_and_code().1),
                Datum::Bool(policy.is_permissive),
                array(
                    Oid::OID,
                    policy.roles.iter().copied().map(Datum::Oid).collect(),
                ),
                using,
                check,
            ]);
        }
    }
    Ok(rows)
}

pub(crate) fn pg_policies(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let role_name = |role: &Oid| match *role {
        PUBLIC_ROLE => "public".to_owned(),
        role => s.roles.name_of(role),
    };
    let mut rows = Vec::new();
    for table in s.tables.values() {
        for policy in &table.row_security.policies {
            let mut roles = Vec::from_iter(policy.roles.iter().map(role_name));
            roles.sort();
            roles.dedup();
            let mut row = vec![
                Datum::text(table.schema_name.as_str()),
                Datum::text(table.name.as_str()),
                Datum::text(policy.name.as_str()),
                Datum::text(if policy.is_permissive {
                    "PERMISSIVE"
                } else {
                    "RESTRICTIVE"
                }),
                array(Oid::NAME, roles.into_iter().map(Datum::text).collect()),
                Datum::text(policy.command.keyword_and_code().0.to_uppercase()),
            ];
            for condition in conditions(s, cx, policy)? {
                row.push(
                    cx.catalog()
                        .describe(CatalogFunction::Expression, &[condition])?,
                );
            }
            rows.push(row);
        }
    }
    Ok(rows)
}

/// The policy with this OID, and its table.
pub(crate) fn policy(s: &CatalogSnapshot, oid: Oid) -> Option<(&TableDesc, &PolicyDesc)> {
    s.tables.values().find_map(|table| {
        let mut policies = table.row_security.policies.iter();
        Some((&**table, policies.find(|policy| policy.oid == oid)?))
    })
}
