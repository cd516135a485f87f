//! The row type of a relation, which is derived from its descriptor. A type made by `CREATE TYPE ... AS (...)` is
//! the row type of a relation that has columns but no rows, as in PostgreSQL.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_types::defined::composite::Attribute;
use pontoon_types::{Oid, TypeDefinition, TypeDesc};

use super::standard_domains::STANDARD_DOMAINS;
use crate::desc::{CatalogSnapshot, ColumnDesc, FIRST_USER_OID, RelationKind, TableDesc};
use crate::virtual_tables::VIRTUAL_RELATIONS;

impl TableDesc {
    /// Whether it only defines a composite type.
    pub fn is_composite(&self) -> bool {
        self.kind == RelationKind::Composite
    }

    /// Its row type. The descriptor must be one of a snapshot, which does not change.
    pub fn row_type(&self) -> Option<&TypeDesc> {
        let attribute = |(_, column): (usize, &ColumnDesc)| Attribute {
            name: column.name.as_str().into(),
            ty: column.ty,
            declared: column.declared_type().oid,
        };
        let oid = self.oid.row_type()?;
        let derived = self.derived_type.0.get_or_init(|| {
            Arc::new(TypeDesc {
                oid,
                name: self.name.clone(),
                schema: self.schema,
                owner: self.owner,
                grants: self
                    .grants
                    .acl
                    .clone()
                    .filter(|_| self.is_composite())
                    .into(),
                comment: self.comment.clone().filter(|_| self.is_composite()),
                definition: TypeDefinition::Composite(self.live_columns().map(attribute).collect()),
            })
        });
        derived.downcast_ref()
    }

    /// The user-defined types of its columns, or of their elements.
    pub fn column_types(&self) -> impl Iterator<Item = Oid> {
        self.live_columns()
            .filter_map(|(_, column)| column.declared_type().oid.underlying_user_type())
    }
}

impl CatalogSnapshot {
    /// The relation with an OID that has a row type: one of the snapshot, or a virtual table.
    pub fn typed_relation(&self, oid: Oid) -> Option<&Arc<TableDesc>> {
        self.tables
            .get(&oid)
            .or_else(|| VIRTUAL_RELATIONS.get(&oid))
    }

    /// A user-defined type, a row type, or a domain of information_schema.
    pub fn type_desc(&self, oid: Oid) -> Option<&TypeDesc> {
        match oid.relation_of_row_type() {
            Some(relation) => self.typed_relation(relation)?.row_type(),
            None => (self.types.get(&oid).map(AsRef::as_ref))
                .or_else(|| STANDARD_DOMAINS.iter().find(|ty| ty.oid == oid)),
        }
    }

    /// The row type, or the array type of one, of that name in that schema.
    pub(crate) fn row_type_in(&self, schema: Oid, name: &str) -> Option<Oid> {
        let find = |name| {
            let relation = match self.relation_in(schema, name) {
                Some(oid) => self.tables.get(&oid),
                None if schema.0 < FIRST_USER_OID => VIRTUAL_RELATIONS
                    .values()
                    .find(|own| own.schema == schema && own.name == name),
                None => None,
            };
            relation?.oid.row_type()
        };
        find(name).or_else(|| Some(find(name.strip_prefix('_')?)?.user_array()))
    }

    /// `ty`, and the domains and row types whose values can hold one of its values.
    pub fn types_holding(&self, ty: Oid) -> BTreeSet<Oid> {
        let (mut found, mut pending) = (BTreeSet::from([ty]), vec![ty]);
        while let Some(held) = pending.pop() {
            let domains = self.domains().filter_map(|(ty, domain)| {
                (domain.declared_base().oid.underlying_user_type() == Some(held)).then_some(ty.oid)
            });
            let tables = self.users_of(held);
            let tables = tables.filter(|table| table.column_types().any(|ty| ty == held));
            let holders = domains.chain(tables.filter_map(|table| table.oid.row_type()));
            pending.extend(holders.filter(|holder| found.insert(*holder)));
        }
        found
    }

    /// The columns of stored tables that have one of `types`, or an array of one.
    pub fn stored_columns_of(&self, types: &BTreeSet<Oid>) -> Vec<(Arc<TableDesc>, usize)> {
        let mut found = Vec::new();
        for ty in types {
            for table in self.users_of(*ty).filter(|t| t.kind == RelationKind::Table) {
                let columns = table.live_columns().filter(|(_, column)| {
                    column.declared_type().oid.underlying_user_type() == Some(*ty)
                });
                found.extend(columns.map(|(position, _)| (Arc::clone(table), position)));
            }
        }
        found
    }

    /// Whether row types are nested more than `levels` deep in a value of `ty`.
    pub fn is_nested_deeper(&self, ty: Oid, levels: usize) -> bool {
        let base = self.domain(ty).map_or(ty, |domain| domain.base.oid);
        let relation = base
            .underlying_user_type()
            .and_then(Oid::relation_of_row_type);
        let Some(relation) = relation.and_then(|oid| self.tables.get(&oid)) else {
            return false;
        };
        let inner: BTreeSet<Oid> = relation.column_types().collect();
        levels == 0
            || inner
                .iter()
                .any(|ty| self.is_nested_deeper(*ty, levels - 1))
    }
}
