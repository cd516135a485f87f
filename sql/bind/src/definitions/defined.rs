//! Resolves the relations, columns and attributes of stored SQL by identity: through the [`DefinedNames`] of a
//! query, and the [references](pontoon_catalog::stored_sql::column_reference) of an expression.
//!
//! A stored query sees each relation with the name and the columns that it had when the query was defined. Only a
//! whole row has the current columns, as in PostgreSQL.

use std::borrow::Cow;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::stored_sql::column_reference::{ColumnKey, parse_column, parse_field};
use pontoon_catalog::stored_sql::defined_names::{DefinedNames, DefinedRelation, StoredQuery};
use pontoon_parse::ddl::rule::is_rule;
use pontoon_parse::{parse_query, stored_rule};
use pontoon_types::Oid;
use sqlparser::ast::{Ident, TableAlias};

use crate::context::Binder;
use crate::queries::from::aliased_namespace;
use crate::scope::names::{Level, NamedColumn, Namespace};
use crate::state::columns::RecordFields;
use crate::tree::{BoundQuery, BoundStatement, Expr};

impl<'a> Binder<'a> {
    /// Runs `bind` for a part of a stored query that has these names.
    pub(crate) fn in_stored_query<T>(
        &mut self,
        names: Option<&DefinedNames>,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.in_text(self.text.stored(names), bind)
    }

    /// Binds a stored query as a statement.
    pub fn stored_query(&mut self, stored: StoredQuery<'_>) -> Result<BoundQuery, SqlError> {
        let query = parse_query(stored.sql)?;
        let bound = self.in_stored_query(stored.names, |binder| binder.query(&query));
        bound.map_err(super::stored::without_position)
    }

    /// Binds a stored query, or the condition and commands of a stored rule.
    pub(crate) fn stored_statements(
        &mut self,
        stored: StoredQuery<'_>,
    ) -> Result<Vec<BoundStatement>, SqlError> {
        if !is_rule(stored.sql) {
            return Ok(vec![BoundStatement::Query(self.stored_query(stored)?)]);
        }
        let body = stored_rule(stored.sql)?;
        let bound = self.in_stored_query(stored.names, |binder| binder.rule_definition(&body));
        Ok(bound.map_err(super::stored::without_position)?.1)
    }

    pub(crate) fn defined(&self, relation: Oid) -> Option<&DefinedRelation> {
        self.text.names()?.relation(relation)
    }

    /// The relation that a qualified name stands for.
    pub(crate) fn relation_oid(&self, schema: &str, name: &str) -> Option<Oid> {
        let catalog = self.cx.catalog;
        match self.text.names() {
            Some(names) => names
                .oid_of(schema, name)
                .filter(|oid| catalog.has_object(*oid)),
            None => catalog.relation_in(catalog.schema_named(schema)?, name),
        }
    }

    /// The name under which the text that is being bound knows an item of FROM.
    pub(crate) fn item_name<'n>(
        &'n self,
        relation: &'n TableDesc,
        alias: Option<&'n TableAlias>,
    ) -> &'n str {
        match (alias, self.defined(relation.oid)) {
            (Some(alias), _) => &alias.name.value,
            (None, Some(defined)) => &defined.name,
            (None, None) => &relation.name,
        }
    }

    /// The namespace of a table or view in FROM. `columns` have their current names and their origins.
    pub(crate) fn relation_namespace(
        &mut self,
        relation: &TableDesc,
        mut columns: Vec<NamedColumn>,
        alias: Option<&TableAlias>,
    ) -> Result<Namespace, SqlError> {
        self.note_relation(relation, &columns);
        let names = self.text.names();
        let defined = names.and_then(|names| names.relation(relation.oid));
        let changed = defined.filter(|defined| !defined.has_columns_of(relation));
        let has_other_names = changed.is_some() || alias.is_some_and(|own| !own.columns.is_empty());
        let whole_row = has_other_names.then(|| columns.clone());
        let mut alias = alias.map(Cow::Borrowed);
        if let Some(defined) = changed {
            columns.retain_mut(|column| {
                let name = column.origin.and_then(|(_, attnum)| defined.column(attnum));
                if let Expr::Column(id, _) = column.expr {
                    self.columns.declare_defined_name(id, name.cloned());
                }
                name.inspect(|name| column.name.clone_from(name)).is_some()
            });
            // The list of an alias counts the columns that have been dropped since.
            let mut listed = defined.columns.iter().map(|(attnum, _)| *attnum);
            let is_live = |attnum| relation.live_columns().any(|(_, c)| c.attnum == attnum);
            if let Some(alias) = &mut alias {
                let list = &mut alias.to_mut().columns;
                list.retain(|_| listed.next().is_some_and(is_live));
            }
        }
        let (name, schema) = match defined {
            Some(defined) => (defined.name.clone(), defined.schema_name.clone()),
            None => (relation.name.clone(), relation.schema_name.clone()),
        };
        let mut ns = aliased_namespace(name, Some(schema), columns, alias.as_deref(), false)?;
        if let Some(table) = ns.tables.first_mut() {
            table.whole_row = whole_row;
        }
        Ok(ns)
    }

    /// The relation that defines a composite type.
    pub(crate) fn relation_of_type(&self, ty: Oid) -> Option<&'a Arc<TableDesc>> {
        self.cx.catalog.typed_relation(ty.relation_of_row_type()?)
    }

    /// The attributes of a composite type that the stored query knows. Later ones are at the end, so an index
    /// means the same in both lists.
    pub(crate) fn defined_attributes(&self, ty: Oid) -> Option<RecordFields> {
        let relation = self.relation_of_type(ty)?;
        let (defined, columns) = (self.defined(relation.oid)?, relation.live_columns());
        let known = columns.map_while(|(_, c)| Some((Arc::clone(defined.column(c.attnum)?), c.ty)));
        Some(known.collect())
    }

    /// The fields of a whole row that the text can name. `names` are the current ones.
    pub(crate) fn whole_row_fields(&mut self, items: &[Expr], names: &[Arc<str>]) -> RecordFields {
        let field = |(item, name): (&Expr, &Arc<str>)| {
            let name = match item {
                Expr::Column(id, _) => self.columns.defined_name(*id, name)?,
                _ => Arc::clone(name),
            };
            self.note_row_field(item, &name);
            Some((name, item.ty()))
        };
        items.iter().zip(names).map_while(field).collect()
    }

    /// The index and the identity of the attribute of a composite type that `name` stands for.
    pub(crate) fn attribute_named(&self, ty: Oid, name: &str) -> Option<(usize, ColumnKey)> {
        let relation = self.relation_of_type(ty)?;
        let defined = self.defined(relation.oid);
        let reference =
            parse_field(name).filter(|key| self.text.is_stored() && key.0 == relation.oid);
        let mut columns = relation.live_columns().map(|(_, c)| c).enumerate();
        let (index, column) = columns.find(|(_, column)| match (defined, reference) {
            (Some(defined), _) => defined
                .column(column.attnum)
                .is_some_and(|own| **own == *name),
            (None, Some((_, attnum))) => column.attnum == attnum,
            (None, None) => column.name == name,
        })?;
        Some((index, (relation.oid, column.attnum)))
    }

    /// The column that a qualified name stands for, if that is a reference in a stored expression.
    pub(crate) fn referenced_column(
        &self,
        parts: &[Ident],
        level: &Level<'_>,
    ) -> Option<Result<Expr, SqlError>> {
        let ([qualifier, number], true, None) = (parts, self.text.is_stored(), self.text.names())
        else {
            return None;
        };
        let key = parse_column(&qualifier.value, &number.value)?;
        Some(level.column(&Ident::new(self.cx.catalog.column_name(key)?)))
    }
}
