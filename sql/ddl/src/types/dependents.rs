//! Drops user-defined types, collations, functions and extensions with the parts of relations that use them:
//! columns, defaults, checks, indexes, policies, triggers and views. A parameter `types` holds the OIDs of all four kinds,
//! and of relations in `regclass` constants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, Relation, TableDesc};
use pontoon_catalog::relations::rule::QueryHolder;
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_catalog::types::collation::user_defined;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_catalog::types::type_scope::types_in;
use pontoon_types::extension::Extension;
use pontoon_types::{Oid, PgType, TypeDefinition, UserTypes, format_type};
use sqlparser::ast::Ident;

use crate::drop::refuse_drop;
use crate::execute::Ddl;

/// The part of a relation that uses a type.
enum TypeUse<'a> {
    /// A view, a typed table, or a table that has it in its partition key.
    Whole,
    Column(&'a str),
    Default(&'a str),
    Check(&'a str),
    Index(&'a IndexDesc),
    Holder(QueryHolder<'a>),
    Trigger(&'a TriggerDesc),
}

/// The parts of `table` that use one of the `types` being dropped, each with that type. Generated columns
/// come first, so that they are dropped before the columns that they are computed from.
fn uses<'a>(table: &'a TableDesc, types: &BTreeSet<Oid>) -> Vec<(TypeUse<'a>, Oid)> {
    let is_dropped = |ty: &Oid| types.contains(ty);
    let triggers = table.triggers.iter().filter_map(|own| {
        Some((
            TypeUse::Trigger(own),
            own.required_types().find(is_dropped)?,
        ))
    });
    if let Some(query) = &table.view {
        let mut used = types_in(query).chain(
            table
                .live_columns()
                .flat_map(|(_, column)| column.required_types()),
        );
        if let Some(ty) = used.find(is_dropped) {
            return vec![(TypeUse::Whole, ty)];
        }
    }
    let of_key = table.partition_sql().flat_map(|sql| types_in(&sql.text));
    if let Some(ty) = of_key.chain(table.of_type).find(is_dropped) {
        return vec![(TypeUse::Whole, ty)];
    }
    let mut columns: Vec<_> = table.live_columns().map(|(_, column)| column).collect();
    columns.sort_by_key(|column| column.generated.is_none());
    let columns =
        columns
            .into_iter()
            .filter_map(|column| match column.required_types().find(is_dropped) {
                Some(ty) => Some((TypeUse::Column(&column.name), ty)),
                None => Some((
                    TypeUse::Default(&column.name),
                    types_in(column.default.as_ref()?).find(is_dropped)?,
                )),
            });
    let checks = table.checks.iter().filter_map(|check| {
        Some((
            TypeUse::Check(&check.name),
            types_in(&check.expr).find(is_dropped)?,
        ))
    });
    // An index on a dropped column goes with that column.
    let loses_column = |index: &IndexDesc| {
        let mut used = table.live_columns().filter(|(at, _)| index.depends_on(*at));
        used.any(|(_, column)| column.required_types().any(|ty| is_dropped(&ty)))
    };
    let indexes = table.indexes.iter().filter(|index| !loses_column(index));
    let indexes = indexes.filter_map(|index| {
        let mut used = index.required_types();
        Some((TypeUse::Index(index), used.find(is_dropped)?))
    });
    let holders = table.query_holders().filter_map(|holder| {
        let used = (holder.texts.iter().flat_map(|own| types_in(&own.sql))).find(is_dropped)?;
        Some((TypeUse::Holder(holder), used))
    });
    triggers
        .chain(holders)
        .chain(indexes)
        .chain(columns)
        .chain(checks)
        .collect()
}

fn whole(table: Arc<TableDesc>) -> Relation {
    match table.view {
        Some(_) => Relation::View(table),
        None => Relation::Table(table),
    }
}

impl Ddl {
    /// These objects, and the domains of the extensions among them.
    fn with_members(&self, objects: &BTreeSet<Oid>) -> BTreeSet<Oid> {
        let domains = objects
            .iter()
            .filter_map(|oid| self.catalog().extensions.get(oid)?.domain);
        domains.chain(objects.iter().copied()).collect()
    }

    /// Drops `types`, or fails without `cascade` if they are in use.
    pub(crate) async fn drop_with_dependents(
        &mut self,
        types: &BTreeSet<Oid>,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let mut dependents = self.type_dependents(&self.with_members(types), None);
        // An extension stands for its members.
        for member in self
            .catalog()
            .extensions
            .values()
            .filter_map(|own| own.domain)
        {
            dependents.retain(|(what, _)| *what != self.type_text(member));
        }
        if !dependents.is_empty() && !cascade {
            let dropped: Vec<_> = types.iter().map(|ty| self.type_text(*ty)).collect();
            return Err(refuse_drop(&dropped, dependents));
        }
        self.cascade_notice(dependents.into_iter().map(|(what, _)| what).collect());
        self.remove_types(types).await
    }

    /// Describes a type, a collation, a function or an extension for messages, as in "type t".
    pub(crate) fn type_text(&self, oid: Oid) -> String {
        if let Some(name) = user_defined(Some(oid)).and_then(|oid| self.collation_name(oid)) {
            return format!("collation {name}");
        }
        if let Some(relation) = self.catalog().relation(oid) {
            return format!("{} {}", relation.kind_name(), self.display_name(&relation));
        }
        if let Some(function) = self.user_function(oid) {
            return function.description(self);
        }
        match Extension::of(oid).filter(|extension| extension.oid == oid) {
            Some(extension) => format!("extension {}", extension.name),
            None => format!("type {}", format_type(PgType::new(oid), self)),
        }
    }

    /// The objects outside the schema `except` that use one of `types`, as (object, type) texts for messages.
    pub(crate) fn type_dependents(
        &self,
        types: &BTreeSet<Oid>,
        except: Option<Oid>,
    ) -> Vec<(String, String)> {
        let (named, mut lines) = (types, Vec::new());
        let types = &self.catalog().with_dependents(named.clone());
        for (ty, domain) in self
            .catalog()
            .domains()
            .filter(|(ty, _)| !named.contains(&ty.oid))
        {
            if let Some(required) = domain.required_types().find(|oid| types.contains(oid)) {
                lines.push((self.type_text(ty.oid), self.type_text(required)));
                continue;
            }
            for check in &domain.checks {
                let used = types_in(&check.expr).find(|oid| types.contains(oid));
                lines.extend(
                    used.map(|used| (format!("constraint {}", check.name), self.type_text(used))),
                );
            }
        }
        for (ty, required) in self.catalog().types_required_by_ranges() {
            if types.contains(&required)
                && !named.contains(&ty)
                && self.catalog().range_requiring(ty).is_none()
            {
                lines.push((self.type_text(ty), self.type_text(required)));
            }
        }
        for function in self
            .catalog()
            .functions
            .values()
            .filter(|own| !named.contains(&own.oid) && !own.is_constructor)
        {
            let required = function.required_types().find(|oid| types.contains(oid));
            lines.extend(required.map(|ty| (self.type_text(function.oid), self.type_text(ty))));
        }
        for (extension, required) in self.catalog().dependent_extensions() {
            if named.contains(&required) && !named.contains(&extension) {
                lines.push((self.type_text(extension), self.type_text(required)));
            }
        }
        let is_named =
            |table: &TableDesc| table.oid.row_type().is_some_and(|ty| named.contains(&ty));
        for table in &self.users_of_types(types) {
            if Some(table.schema) == except || is_named(table) {
                continue;
            }
            for (part, ty) in uses(table, types) {
                let relation = whole(Arc::clone(table));
                let shown = self.display_name(&relation);
                let what = match part {
                    TypeUse::Whole => format!("{} {shown}", relation.kind_name()),
                    TypeUse::Column(name) if table.is_composite() => {
                        format!("column {name} of composite type {shown}")
                    }
                    TypeUse::Column(name) => format!("column {name} of table {shown}"),
                    TypeUse::Default(name) => {
                        format!(
                            "default value for column {name} of {} {shown}",
                            relation.kind_name()
                        )
                    }
                    TypeUse::Check(name) => self.constraint_text(table, name),
                    TypeUse::Index(index) => format!("index {}", index.name),
                    TypeUse::Trigger(trigger) if trigger.parent.is_some() => continue,
                    TypeUse::Trigger(trigger) => self.trigger_text(table, trigger),
                    TypeUse::Holder(holder) => self.holder_text(table, &holder),
                };
                lines.push((what, self.type_text(ty)));
            }
        }
        lines
    }

    /// The relations that may use one of `types`, in OID order.
    pub(crate) fn users_of_types(&self, types: &BTreeSet<Oid>) -> Vec<Arc<TableDesc>> {
        let users = types.iter().flat_map(|ty| self.catalog().users_of(*ty));
        let users = BTreeMap::from_iter(users.map(|table| (table.oid, Arc::clone(table))));
        users.into_values().collect()
    }

    /// Removes types with all that uses them.
    pub(crate) async fn remove_types(&mut self, types: &BTreeSet<Oid>) -> Result<(), SqlError> {
        let types = &self.catalog().with_dependents(self.with_members(types));
        let domains = self
            .catalog()
            .domains()
            .filter(|(_, domain)| domain.used_types().any(|oid| types.contains(&oid)));
        for (mut ty, mut domain) in
            Vec::from_iter(domains.map(|(ty, domain)| (ty.clone(), domain.clone())))
        {
            domain
                .checks
                .retain(|check| !types_in(&check.expr).any(|oid| types.contains(&oid)));
            ty.definition = TypeDefinition::Domain(domain);
            self.change.put(ty)?;
        }
        let mut tables = self.users_of_types(types);
        // The loop runs in reverse: views first, the newest first. No drop then cascades to a view that the
        // caller has already reported.
        tables.sort_by_key(|table| table.view.is_some());
        for table in tables.iter().rev() {
            for (part, _) in uses(table, types) {
                self.remove_use(table.oid, part).await?;
            }
        }
        for oid in types {
            if let Some(extension) = self.catalog().extensions.get(oid).cloned() {
                self.change.remove(&*extension)?;
            }
            if let Some(collation) = self.catalog().collations.get(oid).cloned() {
                self.change.remove(&*collation)?;
            }
            if let Some(function) = self.catalog().functions.get(oid).cloned() {
                self.change.remove(&*function)?;
            }
            if let Some(ty) = self.catalog().types.get(oid).cloned() {
                self.change.remove(&*ty)?;
            }
            let relation = oid
                .relation_of_row_type()
                .and_then(|oid| self.catalog().tables.get(&oid));
            if let Some(relation) = relation.cloned() {
                self.change.remove_table(&relation)?;
            }
        }
        Ok(())
    }

    async fn remove_use(&mut self, table: Oid, part: TypeUse<'_>) -> Result<(), SqlError> {
        let Some(table) = self.catalog().tables.get(&table).cloned() else {
            return Ok(());
        };
        let mut new = TableDesc::clone(&table);
        match part {
            TypeUse::Whole => return self.drop_relations(&[whole(table)], true),
            TypeUse::Column(name) if table.is_composite() => {
                for column in new.columns.iter_mut().filter(|column| column.name == name) {
                    column.dropped = true;
                }
            }
            TypeUse::Column(name) => {
                self.check_nothing_deferred(&table, "ALTER TABLE")?;
                return Box::pin(self.drop_column(&table, &Ident::new(name), false, true)).await;
            }
            TypeUse::Default(name) => {
                for column in new.columns.iter_mut().filter(|column| column.name == name) {
                    column.default = None;
                }
            }
            TypeUse::Index(index) => return self.remove_index(&table, index, true).await,
            TypeUse::Holder(holder) => return self.remove_holder(table.oid, holder.oid),
            TypeUse::Trigger(trigger) => new.triggers.retain(|own| own.oid != trigger.oid),
            TypeUse::Check(name) => new.checks.retain(|check| check.name != name),
        }
        self.change.put_table(new).map(drop)
    }
}
