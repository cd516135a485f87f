//! [`TableCapture`]: what publications demand of the writers of a table, and what those record.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::ChangeDefinition;
use pontoon_types::context::fixed_settings::FixedSettings;
use pontoon_types::format_type::format_type;
use pontoon_types::io::wire::{wire_binary, wire_text};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, Representation, are_identical};

use super::desc::{Publication, PublicationEntry, ReplicationDesc};
use super::record::{
    DescribedColumn, DescribedPublication, DescribedTable, OldRow, TableDescription, TypeNames,
    put_event, put_value,
};
use crate::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use crate::stored_sql::column_reference::{columns_in, with_column_names};
use crate::types::type_scope::TypeScope;

/// How a table's changes are recorded.
pub struct RowRecorder {
    /// The description of the table.
    pub definition: ChangeDefinition,
    /// The position and the type of each column, and whether it is a part of the replica identity.
    columns: Vec<(usize, PgType, bool)>,
    /// What a delete records.
    old: OldRow,
}

/// What a version of the catalog demands of the writers of a table.
pub struct TableCapture {
    /// Why it cannot be updated, and why rows cannot be deleted.
    refusals: [Option<SqlError>; 2],
    /// `None` while nothing reads its changes.
    pub recorder: Option<RowRecorder>,
}

/// A catalog in which the name of a type needs its schema.
struct WithoutPath<'a>(&'a CatalogSnapshot);

crate::user_types_by_scope!(WithoutPath<'_>);

impl TypeScope for WithoutPath<'_> {
    fn lookup_role(&self) -> Option<Oid> {
        None
    }

    fn scope(&self) -> (&CatalogSnapshot, &[String]) {
        (self.0, &[])
    }
}

/// The schema and the name of a type.
fn type_name(oid: Oid, catalog: &CatalogSnapshot, cx: &dyn EvalContext) -> (String, String) {
    let schema_name = |schema| catalog.schemas.get(&schema).map(|own| own.name.clone());
    let info = registry().type_info(oid);
    let element = info
        .filter(|own| own.category == 'A')
        .map(|own| own.element);
    let user_type = cx.types().user_type(element.unwrap_or(oid));
    if let Some(ty) = user_type {
        let prefix = if element.is_some() { "_" } else { "" };
        return (
            schema_name(ty.schema).unwrap_or_default(),
            format!("{prefix}{}", ty.name),
        );
    }
    let extension = oid.extension().and_then(|own| catalog.extensions.get(&own));
    let schema = extension.and_then(|own| schema_name(own.schema));
    (
        schema.unwrap_or_else(|| "pg_catalog".to_owned()),
        info.map_or("", |own| own.name).to_owned(),
    )
}

/// The enums, and the fields by attnum, that a value of a type holds. Its stored form keeps its meaning while they
/// stay the same.
pub fn stored_parts(ty: Oid, catalog: &CatalogSnapshot) -> Vec<(Oid, i16)> {
    let Some(ty) = ty.underlying_user_type() else {
        return Vec::new();
    };
    let relation = ty.relation_of_row_type();
    let Some(relation) = relation.and_then(|oid| catalog.tables.get(&oid)) else {
        return Vec::from_iter(catalog.types.contains_key(&ty).then_some((ty, 0)));
    };
    let of_field = |(_, field): (usize, &ColumnDesc)| {
        std::iter::once((ty, field.attnum)).chain(stored_parts(field.ty.oid, catalog))
    };
    relation.live_columns().flat_map(of_field).collect()
}

fn describe(table: &TableDesc, catalog: &CatalogSnapshot, cx: &dyn EvalContext) -> DescribedTable {
    let key = table.identity_columns().unwrap_or_default();
    let primary_key = table.declared_primary_key().map(|own| own.positions());
    let column = |(at, column): (usize, &ColumnDesc)| {
        let declared = column.declared_type();
        let type_names = (!declared.oid.is_stable()).then(|| TypeNames {
            declared: declared.oid,
            shown: format_type(declared, &WithoutPath(catalog)),
            base: type_name(column.ty.oid, catalog, cx),
            parts: stored_parts(column.ty.oid, catalog),
        });
        DescribedColumn {
            attnum: column.attnum,
            name: column.name.clone(),
            ty: column.ty,
            type_names,
            collation: column.collation,
            is_key: key.contains(&at),
            is_primary_key: primary_key.as_ref().is_some_and(|own| own.contains(&at)),
            is_generated: column.generated.is_some(),
            is_nullable: !column.not_null,
        }
    };
    DescribedTable {
        oid: table.oid,
        storage: table.storage,
        schema: table.schema_name.clone(),
        name: table.name.clone(),
        identity: table.replica_identity(),
        columns: table.live_columns().map(column).collect(),
    }
}

/// The tables whose queries have the rows of `table`.
pub fn ancestors_of(table: &TableDesc, catalog: &CatalogSnapshot) -> Vec<Oid> {
    let (mut all, mut unvisited) = (BTreeSet::new(), table.inheritance.parents.clone());
    while let Some(parent) = unvisited.pop() {
        if let Some(parent) = catalog.tables.get(&parent).filter(|_| all.insert(parent)) {
            unvisited.extend(&parent.inheritance.parents);
        }
    }
    all.into_iter().collect()
}

/// Why a publication of `table` under the name of `named` cannot have its updates or deletes.
fn identity_fault(
    table: &TableDesc,
    named: &TableDesc,
    entry: Option<&PublicationEntry>,
) -> Option<&'static str> {
    let (entry, identity) = (entry?, table.identity_columns().unwrap_or_default());
    let attnum_in_named = |column: &ColumnDesc| {
        let position = named.position_of(&column.name)?;
        named.columns.get(position).map(|own| own.attnum)
    };
    let key = Vec::from_iter(table.columns_at(&identity).filter_map(attnum_in_named));
    let mut filtered = entry.filter.iter().flat_map(|sql| columns_in(sql));
    if filtered.any(|((_, attnum), _)| !key.contains(&attnum)) {
        return Some(
            "Column used in the publication WHERE expression is not part of the replica identity.",
        );
    }
    let listed = entry.columns.as_ref()?;
    (table.replica_identity() == 'f' || key.iter().any(|attnum| !listed.contains(attnum)))
        .then_some("Column list used by the publication does not cover the replica identity.")
}

/// The error for an update or a delete that a subscriber could not apply.
fn refusal(table: &TableDesc, is_update: bool, fault: Option<&'static str>) -> Option<SqlError> {
    let (verb, changes, doing) = match is_update {
        true => ("update", "updates", "updating"),
        false => ("delete from", "deletes", "deleting from"),
    };
    let message = format!("cannot {verb} table \"{}\"", table.name);
    if let Some(fault) = fault {
        return Some(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).with_detail(fault));
    }
    table.identity_columns().is_none().then(|| {
        let message = format!(
            "{message} because it does not have a replica identity and publishes {changes}"
        );
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(format!(
            "To enable {doing} the table, set REPLICA IDENTITY using ALTER TABLE."
        ))
    })
}

impl TableCapture {
    pub fn of(
        table: &TableDesc,
        catalog: &CatalogSnapshot,
        cx: &dyn EvalContext,
    ) -> Result<Self, SqlError> {
        let (mut refusals, mut publications) = ([None, None], Vec::new());
        for publication in catalog.publications() {
            let Some((level, named)) = catalog.published_as(publication, table) else {
                continue;
            };
            let (desc, Publication { actions, .. }): (&ReplicationDesc, _) = publication;
            let is_by_schema = publication.1.has_schema(named.schema);
            let entry = named.entry_in(desc.oid).filter(|_| !is_by_schema);
            let fault = identity_fault(table, named, entry);
            let published = [(actions.update, true), (actions.delete, false)];
            for (known, (is_published, is_update)) in refusals.iter_mut().zip(published) {
                if is_published && (known.is_none() || fault.is_some()) {
                    *known = refusal(table, is_update, fault);
                }
            }
            let name_of =
                |attnum: &i16| catalog.column_name((named.oid, *attnum)).map(str::to_owned);
            let listed = entry.and_then(|entry| entry.columns.as_ref());
            let filter = entry.and_then(|entry| entry.filter.as_ref());
            publications.push(DescribedPublication {
                name: desc.name.clone(),
                actions: *actions,
                root: (level > 0).then(|| (level, describe(named, catalog, cx))),
                columns: listed.map(|listed| listed.iter().filter_map(name_of).collect()),
                filter: filter.map(|sql| with_column_names(sql, |key| catalog.column_name(key))),
            });
        }
        let (recording, ancestors) = (catalog.recording(), ancestors_of(table, catalog));
        let is_watched =
            (ancestors.iter().chain([&table.oid])).any(|own| recording.watched.contains(own));
        let has_slot = (recording.has_all && table.is_publishable())
            || (recording.has_published && !publications.is_empty());
        if !(is_watched || has_slot) {
            let recorder = None;
            return Ok(Self { refusals, recorder });
        }
        let is_whole = |own: &DescribedTable| own.identity == 'f';
        let mut roots = publications.iter().flat_map(|own| &own.root);
        let described = describe(table, catalog, cx);
        let old = if is_watched || is_whole(&described) || roots.any(|(_, root)| is_whole(root)) {
            OldRow::Whole
        } else {
            table
                .identity_columns()
                .map_or(OldRow::None, |_| OldRow::Key)
        };
        let columns = table.live_columns().zip(&described.columns);
        let columns = Vec::from_iter(columns.map(|((at, _), own)| (at, own.ty, own.is_key)));
        let description = TableDescription {
            table: described,
            ancestors,
            publications,
        };
        let definition = ChangeDefinition {
            subject: table.oid.0,
            bytes: description.encode()?,
        };
        let recorder = Some(RowRecorder {
            definition,
            columns,
            old,
        });
        Ok(Self { refusals, recorder })
    }

    /// Fails if a publication forbids an update, or else a delete.
    pub fn check(&self, is_update: bool) -> Result<(), SqlError> {
        let [of_update, of_delete] = &self.refusals;
        let refusal = if is_update { of_update } else { of_delete };
        refusal.clone().map_or(Ok(()), Err)
    }
}

impl RowRecorder {
    /// The positions that a delete records.
    pub fn old_positions(&self) -> impl Iterator<Item = usize> {
        let is_recorded = |(.., is_key): &&(_, _, bool)| *is_key || self.old == OldRow::Whole;
        self.columns.iter().filter(is_recorded).map(|(at, ..)| *at)
    }

    /// Appends the event of a change, or of one half of an update.
    pub fn encode(
        &self,
        ([old, new], is_half): ([Option<&[Datum]>; 2], bool),
        cx: &dyn EvalContext,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let (kind, recorded) = match (old, new) {
            (None, _) => (b'I', OldRow::None),
            (_, None) => (b'D', self.old),
            (Some(old), Some(new)) => {
                let stays = |at| {
                    old.get(at)
                        .zip(new.get(at))
                        .is_some_and(|(a, b)| are_identical(a, b))
                };
                let keeps_key = self.old == OldRow::Key && self.old_positions().all(stays);
                (b'U', if keeps_key { OldRow::None } else { self.old })
            }
        };
        let kind = if is_half {
            kind.to_ascii_lowercase()
        } else {
            kind
        };
        put_event(kind, out, |out| {
            out.extend(self.definition.subject.to_le_bytes());
            out.push(recorded as u8);
            if let Some(old) = old.filter(|_| recorded != OldRow::None) {
                self.put_row(old, recorded == OldRow::Key, cx, out)?;
            }
            new.map_or(Ok(()), |new| self.put_row(new, false, cx, out))
        })
    }

    fn put_row(
        &self,
        row: &[Datum],
        is_key_only: bool,
        cx: &dyn EvalContext,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let mut bytes = Vec::with_capacity(64);
        for &(at, ty, is_key) in &self.columns {
            let value = row
                .get(at)
                .filter(|own| !own.is_null() && (is_key || !is_key_only));
            let Some(value) = value else {
                put_value(None, out);
                continue;
            };
            bytes.clear();
            if ty.oid.underlying_user_type().is_some() {
                wire_text(value, ty, &FixedSettings(cx), &mut bytes);
                put_value(Some(&bytes), out);
                bytes.clear();
                wire_binary(value, ty, cx.types(), &mut bytes);
                put_value(Some(&bytes), out);
                bytes.clear();
            }
            Representation::of(ty.oid).append(value, &mut bytes)?;
            put_value(Some(&bytes), out);
        }
        Ok(())
    }
}
