//! Finds the objects of a script: all of a database, or some tables and what they need.
//!
//! A table needs what its entries need. The catalog records neither the casts that a definition uses nor the
//! functions that a quoted body calls, so those are found by binding and by name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_bind::definitions::meaning::meanings_of;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::store::descriptor::Descriptor;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_engine::Engine;
use pontoon_parse::lexer::lex_beginning;
use pontoon_types::{FunctionDesc, Oid, RangeType};
use sqlparser::tokenizer::Token;
use tokio::task::coop::consume_budget;

use super::order::{Prerequisite, SchemaScript, Section, object_of, sorted};
use super::printer::{Printer, script_runner};
use super::sequences::SequencePositions;

/// The script that creates the objects of a database in a new one.
///
/// With `tables` it has only these, their partitions and what they need. It then keeps the foreign keys and the
/// inheritance only among them, and creates another table that they need without triggers and policies.
pub fn database_script<'a>(
    engine: &'a Arc<Engine>,
    catalog: &'a Arc<CatalogSnapshot>,
    positions: &'a SequencePositions,
    tables: Option<&'a [Oid]>,
) -> BoxFuture<'a, Result<SchemaScript, SqlError>> {
    Box::pin(async move {
        let runner = script_runner(engine).await?;
        let chosen = tables.map(|tables| with_partitions(catalog, tables.iter().copied()));
        let mut printer = Printer::new(&runner, catalog);
        printer.chosen = chosen.as_ref();
        match &chosen {
            Some(chosen) => {
                printer
                    .with_needs(chosen, positions, &mut |_| Ok(true))
                    .await?
            }
            None => printer.all_objects(positions).await?,
        }
        Ok(sorted(printer.entries))
    })
}

/// `tables`, and the partitions below them.
pub(super) fn with_partitions(
    catalog: &CatalogSnapshot,
    tables: impl IntoIterator<Item = Oid>,
) -> BTreeSet<Oid> {
    let mut all = BTreeSet::new();
    for oid in tables {
        if all.insert(oid)
            && let Some(table) = catalog.tables.get(&oid).filter(|own| own.is_partitioned())
        {
            all.extend(catalog.descendants(table).iter().map(|own| own.oid));
        }
    }
    all
}

/// Decides whether the script creates an object that it needs.
type NeedFilter<'f> = &'f mut (dyn FnMut(Oid) -> Result<bool, SqlError> + Send);

impl Printer<'_> {
    /// Adds the entries of an object. A built-in one has none.
    fn object(&mut self, oid: Oid, positions: &SequencePositions) -> Result<(), SqlError> {
        let catalog = self.catalog;
        if let Some(table) = catalog.tables.get(&oid) {
            match table.kind {
                _ if !table.is_listed() => {}
                RelationKind::Table if table.is_materialized() => self.materialized_view(table)?,
                RelationKind::Table => self.table(table)?,
                RelationKind::View => self.view(table)?,
                RelationKind::Composite => self.composite_type(table),
            }
        } else if let Some(sequence) = catalog.sequences.get(&oid) {
            self.sequence(sequence, positions.get(&oid).copied());
        } else if let Some(ty) = catalog.types.get(&oid) {
            self.user_type(ty)?;
        } else if let Some(function) = catalog.functions.get(&oid) {
            self.routine(function)?;
        } else if let Some(collation) = catalog.collations.get(&oid) {
            self.collation(collation);
        } else if let Some(extension) = catalog.extensions.get(&oid) {
            self.extension(extension);
        } else if let Some(schema) = catalog.schemas.get(&oid) {
            self.schema(schema);
        }
        Ok(())
    }

    /// The object whose entries create `part`: the table of an index, the extension of a domain, or else itself.
    fn container(&self, part: Oid) -> Oid {
        let mut extensions = self.catalog.extensions.values();
        let extension = extensions.find(|own| own.domain == Some(part));
        let table = self.catalog.owning_table(part).map(|own| own.oid);
        let range = self
            .catalog
            .functions
            .get(&part)
            .filter(|own| own.is_constructor);
        let range = RangeType::of(range.map_or(part, |own| own.result)).map(|own| own.range);
        (table.or(extension.map(|own| own.oid)).or(range)).unwrap_or(part)
    }

    async fn all_objects(&mut self, positions: &SequencePositions) -> Result<(), SqlError> {
        let catalog = self.catalog;
        let permanent = catalog
            .securables()
            .filter(|own| own.schema() != Some(TEMPORARY));
        for oid in Vec::from_iter(permanent.map(|own| own.oid())) {
            if oid != TEMPORARY && self.container(oid) == oid {
                self.object(oid, positions)?;
            }
            consume_budget().await;
        }
        for defaults in catalog.default_acls.values() {
            self.default_privileges(defaults);
        }
        if catalog.schema_named("public").is_none() {
            self.add(Section::Schemas, "DROP SCHEMA IF EXISTS public".to_owned());
        }
        Ok(())
    }

    /// Adds `tables`, their sequences, and of all that they need what `is_created` accepts.
    pub(super) async fn with_needs(
        &mut self,
        tables: &BTreeSet<Oid>,
        positions: &SequencePositions,
        is_created: NeedFilter<'_>,
    ) -> Result<(), SqlError> {
        let (catalog, mut pending) = (self.catalog, Vec::from_iter(tables.iter().copied()));
        for table in tables {
            pending.extend(catalog.sequences_owned_by(*table).map(|own| own.oid));
        }
        let (mut seen, callable) = (
            BTreeSet::from_iter(pending.clone()),
            self.callable_functions(),
        );
        while !pending.is_empty() {
            let (first, mut needed) = (self.entries.len(), Vec::new());
            for oid in std::mem::take(&mut pending) {
                self.object(oid, positions)?;
                needed.extend(self.called_by(oid, &callable));
                consume_budget().await;
            }
            for need in self.entries.iter().skip(first).flat_map(|own| &own.needs) {
                if let Prerequisite::Object(part) = need {
                    needed.push(self.container(*part));
                }
            }
            let mut admit = |needed: Vec<Oid>, seen: &mut BTreeSet<Oid>| {
                let mut admitted = Vec::new();
                for oid in needed {
                    if seen.insert(oid) && is_created(oid)? {
                        admitted.push(oid);
                    }
                }
                Ok::<_, SqlError>(admitted)
            };
            pending = admit(needed, &mut seen)?;
            if pending.is_empty() {
                let objects = tables
                    .iter()
                    .flat_map(|table| self.catalog.statistics_of(*table));
                let mut further = self.used_casts(tables, &seen);
                further.extend(objects.map(|(desc, _)| desc.oid));
                pending = admit(further, &mut seen)?;
            }
        }
        Ok(())
    }

    /// The functions by name, without those that need a table or a view: a name in a body does not prove a call.
    fn callable_functions(&self) -> BTreeMap<String, Vec<Oid>> {
        let is_relation = |used| {
            let relation = self.catalog.tables.get(&object_of(used));
            relation.is_some_and(|own| !own.is_composite() && !self.is_chosen(own.oid))
        };
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for own in self.catalog.functions.values() {
            if own.is_routine() && own.schema != TEMPORARY && !own.required_types().any(is_relation)
            {
                by_name.entry(own.name.clone()).or_default().push(own.oid);
            }
        }
        by_name
    }

    /// The functions that the quoted body of a function seems to call.
    fn called_by(&self, function: Oid, callable: &BTreeMap<String, Vec<Oid>>) -> Vec<Oid> {
        let function = self.catalog.functions.get(&function);
        let function = function.filter(|own| own.bound_body.is_none());
        let tokens = function
            .map(|own| lex_beginning(&own.body))
            .unwrap_or_default();
        let called = tokens
            .iter()
            .zip(tokens.iter().skip(1))
            .filter_map(
                |(name, next)| match (&name.token.token, &next.token.token) {
                    (Token::Word(name), Token::LParen) => callable.get(&name.value),
                    _ => None,
                },
            );
        called.flatten().copied().collect()
    }

    /// The casts between types among `needed`, and those without which a definition of `tables` means something else.
    fn used_casts(&self, tables: &BTreeSet<Oid>, needed: &BTreeSet<Oid>) -> Vec<Oid> {
        let meanings = |catalog: &Arc<CatalogSnapshot>| {
            self.runner.with_bind_context(catalog, |cx| {
                let tables = tables.iter().filter_map(|oid| catalog.tables.get(oid));
                Vec::from_iter(tables.map(|table| meanings_of(cx, table)))
            })
        };
        let is_used = |cast: &&Arc<FunctionDesc>| {
            let types = Vec::from_iter(cast.types().filter_map(Oid::defining_object));
            if !types.is_empty() {
                return types.iter().all(|ty| needed.contains(&object_of(*ty)));
            }
            let mut without = CatalogSnapshot::clone(self.catalog);
            FunctionDesc::set(&mut without, cast.oid, None);
            meanings(&Arc::new(without)) != meanings(self.catalog)
        };
        let all = self.catalog.non_routines.values();
        let casts = all.filter(|own| own.as_cast().is_some() && !needed.contains(&own.oid));
        casts.filter(is_used).map(|own| own.oid).collect()
    }
}
