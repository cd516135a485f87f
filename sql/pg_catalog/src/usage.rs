//! The views of information_schema that list what the user's views, columns and domains use. As in the standard, a
//! role sees the uses of what it owns.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::privileges::Privileges;
use pontoon_bind::{ViewText, stored_view_text};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, TableDesc};
use pontoon_catalog::types::type_scope::types_in;
use pontoon_types::acl::{HeldPrivileges, POSTGRES_ROLE};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType};

use crate::definitions::with_bind_context;
use crate::domains::{all_domains, full_name, is_usable};
use crate::functions::{accessible, schema_name, specific_name};
use crate::information_schema::{catalog, qualified_name};
use crate::row::*;
use crate::system::system_tables::all_relations;
use crate::tables::sparse_row;
use crate::type_shape::shape;

type Rows = Result<Vec<Row>, SqlError>;

/// For each view, the rows that `uses` returns, each after the view's name.
fn of_views(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    uses: impl Fn(ViewText) -> Vec<Row>,
) -> Rows {
    let mut rows = Vec::new();
    for view in s
        .tables
        .values()
        .filter(|table| table.kind == RelationKind::View)
    {
        let Some(query) = view.query() else { continue };
        let text = with_bind_context(s, cx, |cx| stored_view_text(cx, query))?;
        let name = qualified_name(s, view, &view.name);
        rows.extend(uses(text).iter().map(|used| [&name[..], used].concat()));
    }
    Ok(rows)
}

fn owned_table<'a>(
    s: &'a CatalogSnapshot,
    cx: &dyn EvalContext,
    oid: Oid,
) -> Option<&'a TableDesc> {
    let table = s
        .tables
        .get(&oid)
        .filter(|table| !table.is_materialized())?;
    s.rights(cx.current_role())
        .has_privileges_of(table.owner)
        .then_some(table)
}

pub(crate) fn view_table_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row =
        |oid| owned_table(s, cx, oid).map(|table| qualified_name(s, table, &table.name).into());
    of_views(s, cx, |text| {
        text.depends.into_iter().filter_map(row).collect()
    })
}

pub(crate) fn view_column_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |(oid, attnum)| {
        let table = owned_table(s, cx, oid)?;
        let column = table
            .columns
            .iter()
            .find(|column| column.attnum == attnum)?;
        Some(
            [
                &qualified_name(s, table, &table.name)[..],
                &[Datum::text(&*column.name)],
            ]
            .concat(),
        )
    };
    of_views(s, cx, |text| {
        text.used_columns.into_iter().filter_map(row).collect()
    })
}

pub(crate) fn view_routine_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let row = |oid| {
        let function = s
            .functions
            .get(&oid)
            .filter(|own| rights.has_privileges_of(own.owner))?;
        Some(vec![
            catalog(s),
            Datum::text(&*s.schemas.get(&function.schema)?.name),
            specific_name(function),
        ])
    };
    of_views(s, cx, |text| {
        BTreeSet::from_iter(types_in(&text.sql))
            .into_iter()
            .filter_map(row)
            .collect()
    })
}

/// The name of a type, or of a domain's base type, if the current role owns that.
fn owned_type(s: &CatalogSnapshot, cx: &dyn EvalContext, ty: Oid) -> Option<[Datum; 3]> {
    let ty = s.domain(ty).map_or(ty, |domain| domain.declared_base().oid);
    let owner = s
        .securable_of_type(ty)
        .map_or(POSTGRES_ROLE, |own| own.owner());
    s.rights(cx.current_role())
        .has_privileges_of(owner)
        .then(|| full_name(s, ty))
}

pub(crate) fn column_udt_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in all_relations(s).filter(|table| !table.is_materialized() && !table.is_composite())
    {
        let name = qualified_name(s, table, &table.name);
        for (_, column) in table.live_columns() {
            let ty = owned_type(s, cx, column.declared_type().oid);
            rows.extend(ty.map(|ty| [&ty[..], &name, &[Datum::text(&*column.name)]].concat()));
        }
    }
    Ok(rows)
}

pub(crate) fn domain_udt_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rows = all_domains(s)
        .filter_map(|(ty, _)| Some([owned_type(s, cx, ty.oid)?, full_name(s, ty.oid)].concat()));
    Ok(rows.collect())
}

/// The element types of the arrays among columns, domains, parameters and results.
pub(crate) fn element_types(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let (mut rows, rights) = (Vec::new(), s.rights(cx.current_role()));
    let mut add = |(name, kind): (&[Datum], &str), position: i32, ty: Oid| {
        let Some(element) = registry().element_of(ty) else {
            return;
        };
        let data_type = shape(PgType::new(element)).data_type;
        rows.push(sparse_row(
            ("information_schema", "element_types"),
            &[
                ("object_catalog", name),
                (
                    "object_type",
                    &[kind, &position.to_string(), &data_type].map(Datum::text),
                ),
                ("udt_catalog", &full_name(s, element)),
                ("dtd_identifier", &[Datum::text(format!("a{position}"))]),
            ],
        ));
    };
    for table in all_relations(s).filter(|table| !table.is_materialized() && !table.is_composite())
    {
        let name = qualified_name(s, table, &table.name);
        let whole = rights.held(&Securable::Relation(Arc::clone(table)));
        for (_, column) in table.live_columns() {
            if whole | rights.held_on_column(table, column.attnum) != HeldPrivileges::default() {
                add(
                    (&name, "TABLE"),
                    column.attnum.into(),
                    column.declared_type().oid,
                );
            }
        }
    }
    for (ty, domain) in all_domains(s).filter(|(ty, _)| is_usable(s, &rights, ty.oid)) {
        add(
            (&full_name(s, ty.oid), "DOMAIN"),
            1,
            domain.declared_base().oid,
        );
    }
    for f in accessible(s, cx) {
        let name = [
            catalog(s),
            Datum::text(schema_name(s, &f)),
            specific_name(&f),
        ];
        let parameters = f.parameters().map(|own| own.ty);
        for (position, ty) in (0..).zip([f.result].into_iter().chain(parameters)) {
            add((&name, "ROUTINE"), position, ty);
        }
    }
    Ok(rows)
}

/// The composite types that the current role may use.
pub(crate) fn user_defined_types(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let composites = s.tables.values().filter(|table| table.is_composite());
    let rows = composites.filter_map(|table| {
        let ty = table.oid.row_type()?;
        let values = [
            &full_name(s, ty)[..],
            &["STRUCTURED", "YES"].map(Datum::text),
        ]
        .concat();
        rights
            .has(&s.securable_of_type(ty)?, Privileges::USAGE)
            .then(|| {
                sparse_row(
                    ("information_schema", "user_defined_types"),
                    &[("user_defined_type_catalog", &values)],
                )
            })
    });
    Ok(rows.collect())
}
