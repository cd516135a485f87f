//! The catalog rows that show grants: the `aclitem` columns, pg_default_acl, and the privilege views of
//! information_schema.

use pontoon_base::error::SqlError;
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::types::standard_domains::STANDARD_DOMAINS;
use pontoon_types::acl::{Acl, AclItem, PUBLIC_ROLE};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::collations::name_parts;
use crate::information_schema::catalog;
use crate::row::*;
use crate::system::system_tables::all_relations;

type Rows = Result<Vec<Row>, SqlError>;

/// A list as an array of `aclitem`.
pub(crate) fn acl_array(s: &CatalogSnapshot, acl: Option<&Acl>) -> Datum {
    let text = |item: &AclItem| Datum::text(item.text(|role| s.roles.name_of(role)));
    acl.map_or(NULL, |acl| {
        array(Oid::ACLITEM, acl.items().iter().map(text).collect())
    })
}

pub(crate) fn pg_default_acl(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.default_acls.values().map(|own| {
        let class = match own.class {
            AclClass::Sequence => "S",
            AclClass::Function => "f",
            AclClass::Type => "T",
            AclClass::Schema => "n",
            AclClass::LargeObject => "L",
            AclClass::Relation | AclClass::Database | AclClass::Column => "r",
        };
        let mut row = Vec::from([own.oid, own.role, own.schema].map(Datum::Oid));
        row.extend([Datum::text(class), acl_array(s, Some(&own.acl))]);
        row
    });
    Ok(rows.collect())
}

/// One privilege that was granted by or to a role of the current one, or to PUBLIC.
struct ShownGrant {
    /// Grantor, grantee, and the catalog, schema and name of the object.
    head: Row,
    privilege: Privileges,
    name: &'static str,
    is_grantable: bool,
}

/// The grants in the list of an object, or in that of its `column` too. `of_public` includes those to PUBLIC by
/// other roles.
fn shown(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    object: &Securable,
    column: Option<i16>,
    of_public: bool,
) -> Vec<ShownGrant> {
    let Some((class, grants)) = object.grants() else {
        return Vec::new();
    };
    let (rights, owner) = (s.rights(cx.current_role()), object.owner());
    let mut acl = grants
        .acl
        .clone()
        .unwrap_or_else(|| Acl::initial(class, owner));
    let of_column = column.and_then(|attnum| grants.columns.get(&attnum));
    of_column
        .into_iter()
        .flat_map(Acl::items)
        .for_each(|item| acl.grant(*item));
    let schema = object.schema().and_then(|schema| s.schemas.get(&schema));
    let mut found = Vec::new();
    for &AclItem {
        grantee,
        grantor,
        held,
    } in acl.items()
    {
        let is_shown = match grantee {
            PUBLIC_ROLE => of_public,
            grantee => rights.has_privileges_of(grantee),
        };
        if !is_shown && !rights.has_privileges_of(grantor) {
            continue;
        }
        let name = |role| {
            Datum::text(if role == PUBLIC_ROLE {
                "PUBLIC".to_owned()
            } else {
                s.roles.name_of(role)
            })
        };
        let mut head = vec![name(grantor), name(grantee), catalog(s)];
        head.extend([
            text_or_null(schema.map(|schema| schema.name.as_str())),
            Datum::text(object.kind_and_name().1),
        ]);
        let is_owner = s.rights(grantee).has_privileges_of(owner);
        found.extend(held.usable.each().map(|(privilege, _, name)| ShownGrant {
            head: head.clone(),
            privilege,
            name,
            is_grantable: is_owner || held.grantable.has_any(privilege),
        }));
    }
    found
}

impl ShownGrant {
    /// Its row; `between` follows the name of the object.
    fn row(&self, between: Option<&str>) -> Row {
        let mut row = self.head.clone();
        row.extend(between.map(Datum::text));
        row.extend([Datum::text(self.name), yes_or_no(self.is_grantable)]);
        row
    }
}

fn tables_and_views(s: &CatalogSnapshot) -> impl Iterator<Item = (&TableDesc, Securable)> {
    let standard =
        all_relations(s).filter(|table| !table.is_materialized() && !table.is_composite());
    standard.map(|table| (&**table, Securable::Relation(std::sync::Arc::clone(table))))
}

/// `table_privileges` with `OF_PUBLIC`, else `role_table_grants`.
pub(crate) fn table_privileges<const OF_PUBLIC: bool>(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Rows {
    let grants = tables_and_views(s).flat_map(|(_, table)| shown(s, cx, &table, None, OF_PUBLIC));
    let row = |grant: ShownGrant| {
        [
            grant.row(None),
            vec![yes_or_no(grant.privilege == Privileges::SELECT)],
        ]
        .concat()
    };
    Ok(grants.map(row).collect())
}

/// `column_privileges` with `OF_PUBLIC`, else `role_column_grants`.
pub(crate) fn column_privileges<const OF_PUBLIC: bool>(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Rows {
    let mut rows = Vec::new();
    for (table, object) in tables_and_views(s) {
        for (_, column) in table.live_columns() {
            let grants = shown(s, cx, &object, Some(column.attnum), OF_PUBLIC).into_iter();
            let grants =
                grants.filter(|grant| AclClass::Column.privileges().has_any(grant.privilege));
            rows.extend(grants.map(|grant| grant.row(Some(&column.name))));
        }
    }
    Ok(rows)
}

/// `usage_privileges` with `OF_PUBLIC`, else `role_usage_grants`, for sequences, domains and collations.
pub(crate) fn usage_privileges<const OF_PUBLIC: bool>(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Rows {
    let mut rows = Vec::new();
    let standard = STANDARD_DOMAINS.iter().cloned().map(std::sync::Arc::new);
    for object in standard.map(Securable::Type).chain(s.securables()) {
        let kind = match &object {
            Securable::Sequence(_) => "SEQUENCE",
            Securable::Type(ty) if s.domain(ty.oid).is_some() => "DOMAIN",
            _ => continue,
        };
        let grants = shown(s, cx, &object, None, OF_PUBLIC).into_iter();
        rows.extend(
            grants
                .filter(|grant| grant.privilege == Privileges::USAGE)
                .map(|grant| grant.row(Some(kind))),
        );
    }
    let rights = s.rights(cx.current_role());
    for collation in s.all_collations() {
        if OF_PUBLIC || rights.has_privileges_of(collation.owner) {
            let roles = [s.roles.name_of(collation.owner).as_str(), "PUBLIC"].map(Datum::text);
            let grant = ["COLLATION", "USAGE", "NO"].map(Datum::text);
            rows.push([&roles[..], &name_parts(s, collation), &grant].concat());
        }
    }
    Ok(rows)
}

/// `routine_privileges` with `OF_PUBLIC`, else `role_routine_grants`.
pub(crate) fn routine_privileges<const OF_PUBLIC: bool>(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Rows {
    let mut rows = Vec::new();
    for function in &Vec::from_iter(crate::functions::all_routines(s)) {
        let object = Securable::Function(std::sync::Arc::clone(function));
        for grant in shown(s, cx, &object, None, OF_PUBLIC) {
            // The function is named twice: by its specific name, and then by its own.
            let mut row = Vec::from_iter(grant.head.iter().take(4).cloned());
            row.push(crate::functions::specific_name(function));
            row.extend(grant.row(None).into_iter().skip(2));
            rows.push(row);
        }
    }
    Ok(rows)
}

/// `udt_privileges` with `OF_PUBLIC`, else `role_udt_grants`, for composite types and the row types of relations.
pub(crate) fn udt_privileges<const OF_PUBLIC: bool>(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Rows {
    let types = s.tables.values().filter_map(|table| table.row_type());
    let grants = types.flat_map(|ty| {
        let object = Securable::Type(std::sync::Arc::new(ty.clone()));
        shown(s, cx, &object, None, OF_PUBLIC)
    });
    let name = "TYPE USAGE";
    Ok(grants
        .map(|grant| ShownGrant { name, ..grant }.row(None))
        .collect())
}
