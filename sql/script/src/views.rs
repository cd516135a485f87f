//! Prints views and materialized views. A script has no rows of a materialized view, but refreshes it at its end.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_types::Oid;
use pontoon_types::context::catalog::CatalogFunction;

use super::order::{Entry, Placeholder, Prerequisite, Section, object};
use super::printer::{Printer, list, name_of, with_clause};
use super::tables::storage_parameters;

impl Printer<'_> {
    fn query(&self, view: &TableDesc) -> Result<String, SqlError> {
        let query = self.definition(CatalogFunction::ViewDefinition, view.oid)?;
        Ok(query.trim_end().trim_end_matches(';').to_owned())
    }

    /// The relations, keys, types and functions of a view's query.
    fn used_by_query(&self, view: &TableDesc) -> Vec<Oid> {
        let mut used = view.depends.clone();
        used.extend(view.view.iter().flat_map(|sql| self.used_by(sql)));
        used
    }

    pub(super) fn view(&mut self, view: &TableDesc) -> Result<(), SqlError> {
        let (name, columns) = (name_of(view), || view.live_columns().map(|(_, own)| own));
        let rest = format!(
            "{name}{} AS\n{}",
            with_clause(&view.options),
            self.query(view)?
        );
        let nulls = list(columns().map(|column| {
            let ty = self.collated_type(column.declared_type(), column.collation);
            format!("NULL::{ty} AS {}", quoted(&column.name))
        }));
        let types = || columns().flat_map(|column| column.required_types());
        let mut entry = Entry::new(Section::Views, vec![format!("CREATE VIEW {rest}")]);
        entry.creates(view.oid).uses(self.used_by_query(view));
        entry.uses(types()).uses([view.schema]);
        entry.placeholder = Some(Placeholder {
            statement: format!("CREATE VIEW {name} AS SELECT {nulls}"),
            needs: types().map(object).collect(),
            replacement: format!("CREATE OR REPLACE VIEW {rest}"),
        });
        self.entries.push(entry);
        for column in columns() {
            if let Some(sql) = &column.default {
                self.later_default(view, column, sql);
            }
        }
        self.relation_parts("VIEW", view)
    }

    pub(super) fn materialized_view(&mut self, view: &TableDesc) -> Result<(), SqlError> {
        let (name, query, (with, set)) =
            (name_of(view), self.query(view)?, storage_parameters(view));
        let create = format!("CREATE MATERIALIZED VIEW {name}{with} AS\n{query}\n  WITH NO DATA");
        let mut used = self.used_by_query(view);
        used.extend(view.column_types().chain([view.schema]));
        self.create(
            Section::Views,
            view.oid,
            std::iter::once(create).chain(set).collect(),
            used,
        );
        let sources = self.materialized_sources(view);
        // As in a dump, a view stays empty if its query would fail on an empty one.
        if !view.is_unpopulated && sources.iter().all(|source| !source.is_unpopulated) {
            let statement = format!("REFRESH MATERIALIZED VIEW {name}");
            let mut entry = Entry::new(Section::Refreshes, vec![statement]);
            entry.provides.push(Prerequisite::Refresh(view.oid));
            entry
                .needs
                .extend(sources.iter().map(|own| Prerequisite::Refresh(own.oid)));
            self.entries.push(entry);
        }
        self.relation_parts("MATERIALIZED VIEW", view)
    }

    /// The materialized views that a query reads, also through views and the bound bodies of functions.
    fn materialized_sources(&self, view: &TableDesc) -> Vec<&TableDesc> {
        let (mut pending, mut seen) = (self.used_by_query(view), BTreeSet::from([view.oid]));
        let mut found = Vec::new();
        while let Some(oid) = pending.pop() {
            if !seen.insert(oid) {
                continue;
            }
            if let Some(source) = self.catalog.tables.get(&oid) {
                found.extend(source.is_materialized().then_some(&**source));
                pending.extend(self.used_by_query(source));
            } else if let Some(function) = self.catalog.functions.get(&oid) {
                pending.extend(function.required_types());
            }
        }
        found
    }
}
