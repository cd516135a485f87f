//! Gives the definitions in the descriptors that a statement writes their stored form: queries, defaults, checks,
//! generated columns, and the expressions of indexes and partition keys.
//!
//! Invariant: once the cluster supports [`Feature::BoundDefinitions`], a committed definition refers to objects by
//! identity, so a rename writes only the renamed object. Before that it has their current names, which earlier
//! releases read. Within a statement the binder accepts both forms.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::stored::with_references;
use pontoon_bind::expressions::domain::VALUE;
use pontoon_bind::{BindContext, current_text, stored_view_text};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_catalog::relations::inheritance::{PartitionBound, RangeLimit};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::column_reference::with_column_names;
use pontoon_catalog::stored_sql::constants::{with_alias_names, with_alias_numbers};
use pontoon_catalog::stored_sql::defined_names::{DefinedNames, StoredQuery};
use pontoon_catalog::types::function::functions_in;
use pontoon_engine::run::Runner;
use pontoon_kv::Feature;
use pontoon_types::defined::catalog_text::{is_oid_alias, parse_value, value_text};
use pontoon_types::{FunctionDesc, Oid, PgType, TypeDefinition, TypeDesc};

use super::execute::Ddl;
use super::tables::expression::serial_default;

/// How a definition refers to relations, columns and the objects of its constants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefinitionForm {
    Identities,
    Names,
}

/// Converts the definitions of one object.
struct FormConverter<'a> {
    cx: &'a BindContext<'a>,
    form: DefinitionForm,
    has_changed: bool,
}

/// `None` for a definition that does not bind. It already fails, and stays as it is.
fn if_valid<T>(bound: Result<T, SqlError>) -> Result<Option<T>, SqlError> {
    let is_of_text = |error: &SqlError| {
        [b"0A", b"22", b"3F", b"42"]
            .iter()
            .any(|class| error.state.0.starts_with(*class))
    };
    match bound {
        Err(error) if is_of_text(&error) => Ok(None),
        bound => bound.map(Some),
    }
}

pub(crate) fn upgrade_unfinished() -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "this statement needs a newer cluster version",
    )
    .with_hint("Finish the upgrade of all nodes first.")
}

pub(super) fn temporary_function() -> SqlError {
    SqlError::unsupported("a temporary function in the definition of another object")
}

impl FormConverter<'_> {
    fn set(&mut self, text: &mut String, new: String) {
        self.has_changed |= *text != new;
        *text = new;
    }

    /// An expression over `columns`, which are those of `table` if it has one.
    fn expression(
        &mut self,
        sql: &mut String,
        table: Option<Oid>,
        columns: &[ColumnDesc],
    ) -> Result<(), SqlError> {
        let is_temporary = |(oid, _): &(Oid, _)| {
            self.cx
                .catalog
                .functions
                .get(oid)
                .is_some_and(|own| own.schema == TEMPORARY)
        };
        if functions_in(sql).iter().any(is_temporary) {
            return Err(temporary_function());
        }
        let named = with_column_names(sql, |key| self.cx.catalog.column_name(key));
        let new = match self.form {
            DefinitionForm::Names if !functions_in(sql).is_empty() => {
                return Err(upgrade_unfinished());
            }
            DefinitionForm::Names => with_alias_names(&named, self.cx.eval),
            DefinitionForm::Identities => {
                let named = with_alias_numbers(&named, self.cx.eval);
                if_valid(with_references(self.cx, &named, table, columns))?.unwrap_or(named)
            }
        };
        self.set(sql, new);
        Ok(())
    }

    fn query(
        &mut self,
        (sql, names, depends): (&mut String, &mut Option<DefinedNames>, &mut Vec<Oid>),
        is_policy: bool,
    ) -> Result<(), SqlError> {
        let query = StoredQuery {
            sql,
            names: names.as_ref(),
        };
        (*sql, *names) = match (self.form, query.names) {
            (DefinitionForm::Identities, None) => {
                let Some(text) = if_valid(stored_view_text(self.cx, query))? else {
                    return Ok(());
                };
                *depends = text.depends;
                (text.sql, Some(text.names))
            }
            (DefinitionForm::Names, Some(defined)) => {
                let text = match defined.are_current(self.cx.catalog) {
                    true => query.sql.to_owned(),
                    false => current_text(self.cx, query, is_policy)?,
                };
                (with_alias_names(&text, self.cx.eval), None)
            }
            _ => return Ok(()),
        };
        self.has_changed = true;
        Ok(())
    }

    /// A [`value_text`]. Every release reads the number of an OID alias type, so it has only that form.
    fn value(&mut self, text: &mut String, ty: PgType) {
        if is_oid_alias(ty.oid)
            && let Ok(value) = parse_value(text, ty, self.cx.eval)
        {
            self.set(text, value_text(&value, ty, self.cx.eval));
        }
    }

    fn bound(&mut self, bound: &mut PartitionBound, types: &[PgType]) {
        match bound {
            PartitionBound::List(values) => {
                let values = values.iter_mut().flatten().zip(types.iter().cycle());
                values.for_each(|(text, ty)| self.value(text, *ty));
            }
            PartitionBound::Range(from, to) => {
                for (limit, ty) in from.iter_mut().chain(to).zip(types.iter().cycle()) {
                    if let RangeLimit::Value(text) = limit {
                        self.value(text, *ty);
                    }
                }
            }
            PartitionBound::Default | PartitionBound::Hash { .. } => {}
        }
    }

    fn column(&mut self, column: &mut ColumnDesc) -> Result<(), SqlError> {
        if let Some(text) = &mut column.missing {
            self.value(text, column.ty);
        }
        let Some(sql) = &mut column.default else {
            return Ok(());
        };
        match (column.sequence, self.form) {
            (Some(sequence), DefinitionForm::Identities) if sql.starts_with("nextval(") => {
                self.set(sql, serial_default(sequence));
                Ok(())
            }
            _ => self.expression(sql, None, &[]),
        }
    }

    fn table(&mut self, old: &TableDesc) -> Result<Securable, SqlError> {
        let mut new = old.clone();
        new.columns
            .iter_mut()
            .try_for_each(|column| self.column(column))?;
        for sql in new.row_expressions_mut() {
            self.expression(sql, Some(old.oid), &old.columns)?;
        }
        for sql in new
            .triggers
            .iter_mut()
            .filter_map(|own| Arc::make_mut(own).condition.as_mut())
        {
            self.expression(sql, None, &old.condition_columns())?;
        }
        if let Some(sql) = &mut new.view {
            self.query((sql, &mut new.view_names, &mut new.depends), false)?;
        }
        for policy in &mut new.row_security.policies {
            for own in policy.using.iter_mut().chain(&mut policy.check) {
                self.query((&mut own.sql, &mut own.names, &mut own.depends), true)?;
            }
        }
        let parent = self.cx.catalog.partition_ancestors(old).next();
        let types = parent.and_then(|parent| Some(parent.inheritance.key.as_ref()?.types(parent)));
        if let Some((bound, types)) = new.inheritance.bound.as_mut().zip(types) {
            self.bound(bound, &types);
        }
        Ok(Securable::Relation(new.into()))
    }

    fn domain(&mut self, old: &TypeDesc) -> Result<Securable, SqlError> {
        let mut new = old.clone();
        if let TypeDefinition::Domain(domain) = &mut new.definition {
            let value = [ColumnDesc::plain(1, VALUE, domain.base)];
            let checks = domain.checks.iter_mut().map(|check| &mut check.expr);
            for sql in checks.chain(&mut domain.default) {
                self.expression(sql, None, &value)?;
            }
        }
        Ok(Securable::Type(new.into()))
    }

    fn function(&mut self, old: &FunctionDesc) -> Result<Securable, SqlError> {
        let mut new = old.clone();
        for sql in &mut new.defaults {
            self.expression(sql, None, &[])?;
        }
        Ok(Securable::Function(new.into()))
    }
}

/// The schema of an object that may have definitions.
fn schema_of(catalog: &CatalogSnapshot, oid: Oid) -> Option<Oid> {
    let table = catalog.tables.get(&oid).filter(|table| {
        let has_value = table.is_partition() || table.columns.iter().any(|c| c.missing.is_some());
        has_value || table.stored_sql().next().is_some()
    });
    (table.map(|own| own.schema))
        .or_else(|| Some(catalog.types.get(&oid)?.schema))
        .or_else(|| Some(catalog.functions.get(&oid)?.schema))
}

/// The descriptor of a relation, a domain or a function with its definitions in `form`; `None` if it has that.
pub(super) fn converted(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    oid: Oid,
    form: DefinitionForm,
) -> Result<Option<Securable>, SqlError> {
    let Some(schema) = schema_of(catalog, oid) else {
        return Ok(None);
    };
    runner.interrupts.check()?;
    // No other node reads a temporary object.
    let form = if schema == TEMPORARY {
        DefinitionForm::Identities
    } else {
        form
    };
    // Earlier releases omit the schemas of the defining session's search path, which is not known.
    let table = catalog.tables.get(&oid);
    let read = table.iter().flat_map(|table| &table.depends);
    let schemas = read
        .filter_map(|oid| Some(catalog.relation(*oid)?.schema()))
        .chain([schema]);
    let path = schemas.filter_map(|oid| Some(catalog.schemas.get(&oid)?.name.clone()));
    let path = path.chain(runner.values.search_path.iter().cloned());
    let mut own = runner.clone();
    Arc::make_mut(&mut own.values).search_path = match form {
        DefinitionForm::Identities => path.chain(["public".to_owned()]).collect(),
        DefinitionForm::Names => Arc::default(),
    };
    own.with_bind_context(catalog, |cx| {
        let mut converter = FormConverter {
            cx,
            form,
            has_changed: false,
        };
        let new = match (table, catalog.types.get(&oid), catalog.functions.get(&oid)) {
            (Some(table), ..) => converter.table(table)?,
            (_, Some(ty), _) => converter.domain(ty)?,
            (.., Some(function)) => converter.function(function)?,
            _ => return Ok(None),
        };
        Ok(converter.has_changed.then_some(new))
    })
}

impl Ddl {
    pub(super) fn stored_form(&self) -> DefinitionForm {
        match self.runner.txn.supports(Feature::BoundDefinitions) {
            true => DefinitionForm::Identities,
            false => DefinitionForm::Names,
        }
    }

    /// Fails while a node of an earlier release could ignore a trigger or a setting, or take a procedure for a function.
    pub(crate) fn require_server_code(&self) -> Result<(), SqlError> {
        self.require_feature(Feature::ServerCode)
    }

    fn convert(&mut self, objects: BTreeSet<Oid>, form: DefinitionForm) -> Result<(), SqlError> {
        let catalog = self.change.snapshot_so_far();
        for oid in objects {
            if let Some(object) = converted(&self.runner, &catalog, oid, form)? {
                self.change.put_securable(object)?;
            }
        }
        Ok(())
    }

    /// Ends a statement: drops the definitions whose constants name a relation that it has dropped, and converts
    /// the descriptors that it has written.
    pub(super) async fn store_definitions(&mut self) -> Result<(), SqlError> {
        let mut written = self.change.take_written();
        let catalog = self.catalog();
        let is_dropped = |oid: &Oid| !catalog.has_object(*oid) && self.is_type_used(*oid);
        let dropped = BTreeSet::from_iter(written.iter().copied().filter(is_dropped));
        if !dropped.is_empty() {
            Box::pin(self.remove_types(&dropped)).await?;
            Box::pin(self.follow_row_types()).await?;
            written.append(&mut self.change.take_written());
        }
        self.check_casts_change_no_definition()?;
        self.check_bodies_kept(&written)?;
        self.convert(written, self.stored_form())
    }

    /// Called before `relations` or their columns get other names. Binds the definitions that still refer to them
    /// by name, and so writes nothing in a catalog that is migrated.
    pub(super) fn identify_users(&mut self, relations: &[Oid]) -> Result<(), SqlError> {
        let (catalog, mut objects) = (
            self.catalog(),
            BTreeSet::from_iter(relations.iter().copied()),
        );
        for relation in relations.iter().filter_map(|oid| catalog.relation(*oid)) {
            let users = catalog.users_of_relation(relation.oid(), relation.name());
            objects.extend(users.iter().map(|user| user.oid));
            let holders = relation
                .oid()
                .row_type()
                .map(|ty| catalog.types_holding(ty));
            let holders = catalog.with_dependents(holders.unwrap_or_default());
            let users = holders.iter().flat_map(|used| catalog.users_of(*used));
            let users = users.flat_map(|user| catalog.users_of(user.oid).chain([user]));
            objects.extend(users.map(|user| user.oid));
        }
        let is_permanent = |oid: &Oid| {
            catalog
                .relation(*oid)
                .is_some_and(|own| own.schema() != TEMPORARY)
        };
        if !relations.iter().any(is_permanent) {
            return Ok(());
        }
        if self.stored_form() == DefinitionForm::Names {
            objects.extend(catalog.types.keys().chain(catalog.functions.keys()));
        }
        self.convert(objects, DefinitionForm::Identities)
    }
}
