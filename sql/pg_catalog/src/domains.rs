//! The views of information_schema that list domains.

use pontoon_base::error::SqlError;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::types::standard_domains::STANDARD_DOMAINS;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_types::defined::domain::DomainDesc;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, TypeDesc};

use crate::information_schema::{catalog, is_accessible, type_schema_and_name};
use crate::row::*;
use crate::type_shape::shape;

/// The database, schema and name of a type.
pub(crate) fn full_name(s: &CatalogSnapshot, ty: Oid) -> [Datum; 3] {
    let [schema, name] = type_schema_and_name(s, ty);
    [catalog(s), schema, name]
}

/// The domains of information_schema, and those of a database.
pub(crate) fn all_domains(s: &CatalogSnapshot) -> impl Iterator<Item = (&TypeDesc, &DomainDesc)> {
    let standard = STANDARD_DOMAINS.iter();
    let standard = standard.filter_map(|ty| Some((ty, ty.as_domain()?)));
    standard.chain(s.domains())
}

pub(crate) fn is_usable(s: &CatalogSnapshot, rights: &Rights<'_>, ty: Oid) -> bool {
    s.securable_of_type(ty)
        .is_none_or(|ty| is_accessible(rights, &ty))
}

pub(crate) fn domains(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let rights = s.rights(cx.current_role());
    let rows = all_domains(s)
        .filter(|(ty, _)| is_usable(s, &rights, ty.oid))
        .map(|(ty, domain)| {
            let (mut row, base) = (
                Vec::from(full_name(s, ty.oid)),
                shape(domain.declared_base()),
            );
            row.extend([Datum::text(base.data_type), base.length, base.octets]);
            row.extend(std::iter::repeat_n(NULL, 6));
            row.extend([
                base.precision,
                base.radix,
                base.scale,
                base.datetime,
                NULL,
                NULL,
            ]);
            row.push(text_or_null(
                domain.default.as_ref().map(|sql| shown_sql(sql, cx)),
            ));
            row.extend(full_name(s, domain.declared_base().oid));
            row.extend([NULL, NULL, NULL, NULL, Datum::text("1")]);
            row
        });
    Ok(rows.collect())
}

pub(crate) fn domain_constraints(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for (ty, domain) in all_domains(s).filter(|(ty, _)| is_usable(s, &rights, ty.oid)) {
        for check in &domain.checks {
            let [database, schema, _] = full_name(s, ty.oid);
            let mut row = vec![database, schema, Datum::text(&*check.name)];
            row.extend(full_name(s, ty.oid));
            row.extend([yes_or_no(false), yes_or_no(false)]);
            rows.push(row);
        }
    }
    Ok(rows)
}

pub(crate) fn column_domain_usage(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let rights = s.rights(cx.current_role());
    let is_own = |oid: &Oid| {
        s.type_desc(*oid)
            .is_some_and(|ty| ty.as_domain().is_some() && rights.has_privileges_of(ty.owner))
    };
    let mut rows = Vec::new();
    for table in s.tables.values() {
        for column in &table.columns {
            if let Some(domain) = column.domain.filter(is_own) {
                let names = [
                    s.database_name(),
                    &table.schema_name,
                    &table.name,
                    &column.name,
                ];
                rows.push(
                    full_name(s, domain)
                        .into_iter()
                        .chain(names.map(Datum::text))
                        .collect(),
                );
            }
        }
    }
    Ok(rows)
}
