//! CREATE TYPE ... AS (...) and its ALTER TYPE, and what follows when the row type of any relation changes.
//!
//! Invariant: a stored value has the attributes that its type has now. So at the end of a statement, the tables
//! that hold values of a changed type are rewritten, and columns whose type was dropped are dropped too.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_bind::resolve_with_domain;
use pontoon_catalog::desc::{ColumnDesc, IndexDesc, Relation, RelationKind, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::column_reference::columns_in;
use pontoon_catalog::stored_sql::syntax::has_syntax;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_catalog::types::type_scope::builds_value_of;
use pontoon_parse::ddl::user_type::{AlterAttribute, AlterType, AttributeDef};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use pontoon_types::defined::composite::{Reshaping, has_domain, reshaped};
use sqlparser::ast::Ident;

use crate::alteration::alter::column;
use crate::alteration::alter_passes::Pass;
use crate::alteration::rewrite::ColumnSources;
use crate::change::creation_target;
use crate::definitions::DefinitionForm;
use crate::execute::Ddl;
use crate::tables::create_table::{check_column_type, next_attnum};
use crate::tables::typed_table::table_action;

/// How deep composite types may be nested. A stored value that is nested much deeper could not be decoded.
const NESTING_MAX: usize = 12;

impl Ddl {
    pub(crate) async fn create_composite(
        &mut self,
        name: &Name,
        attributes: &[AttributeDef],
    ) -> Result<(), SqlError> {
        let (schema, schema_name, name) =
            creation_target(self.catalog(), self.search_path(), name)?;
        self.check_free_type(schema, &name)?;
        self.change.check_free(schema, &name)?;
        let mut relation = TableDesc {
            oid: self.new_oid().await?,
            name,
            schema,
            schema_name,
            kind: RelationKind::Composite,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Type),
            ..TableDesc::default()
        };
        for def in attributes {
            if relation.position_of(&def.name.value).is_some() {
                return Err(crate::tables::create_table::duplicate_column(
                    &def.name.value,
                ));
            }
            let attribute = self.attribute(def, next_attnum(&relation.columns)?)?;
            relation.columns.push(attribute);
        }
        self.change.put_table(relation).map(drop)
    }

    fn attribute(&self, def: &AttributeDef, attnum: i16) -> Result<ColumnDesc, SqlError> {
        let (ty, domain) = resolve_with_domain(&def.ty, self)?;
        check_column_type(&def.name.value, ty)?;
        Ok(ColumnDesc {
            domain,
            collation: self.declared_collation(def.collation.as_ref(), ty, domain)?,
            ..ColumnDesc::plain(attnum, def.name.value.as_str(), ty)
        })
    }

    /// ALTER TYPE of the row type of `relation`.
    pub(crate) async fn alter_composite(
        &mut self,
        relation: Arc<TableDesc>,
        action: &AlterType,
    ) -> Result<(), SqlError> {
        let wrong_kind = |what: &str| {
            SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{} {what}", relation.name),
            )
        };
        let whole = Relation::Composite(Arc::clone(&relation));
        match action {
            AlterType::AddValue(_) | AlterType::RenameValue(..) => {
                Err(wrong_kind("is not an enum"))
            }
            AlterType::Attributes(_) if !relation.is_composite() => {
                let message = format!("\"{}\" is not a composite type", relation.name);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            _ if !relation.is_composite() => {
                Err(wrong_kind("is a table's row type").with_hint("Use ALTER TABLE instead."))
            }
            AlterType::Rename(new) => self.rename_relation(&whole, &Ident::new(new)).await,
            AlterType::SetSchema(schema) => self.set_schema(&whole, &Ident::new(schema)),
            AlterType::Owner(role) => self.change_owner(whole.into(), role),
            AlterType::Attributes(actions) => {
                self.identify_users(&[relation.oid])?;
                for (action, cascade) in actions {
                    self.check_views_of_attribute(&relation, action, *cascade)?;
                }
                let mut new = TableDesc::clone(&relation);
                let mut ordered = Vec::from_iter(actions.iter().map(|(action, _)| action));
                ordered.sort_by_cached_key(|action| Pass::of(&table_action(action)));
                for action in ordered {
                    self.alter_attribute(&mut new, action)?;
                }
                self.alter_typed_tables(&new, actions).await?;
                self.change.put_table(new).map(drop)
            }
        }
    }

    /// Drops the views and policies that use a dropped attribute, or refuses the action.
    fn check_views_of_attribute(
        &mut self,
        relation: &Arc<TableDesc>,
        action: &AlterAttribute,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let named = |name: &Ident| relation.columns.get(relation.position_of(&name.value)?);
        match action {
            AlterAttribute::Drop { name, .. } if let Some(old) = named(name) => {
                self.drop_views_of_column(relation, old, cascade)
            }
            AlterAttribute::Retype(def) if let Some(old) = named(&def.name) => {
                self.check_no_view_of_column(relation, old)
            }
            _ => Ok(()),
        }
    }

    fn alter_attribute(
        &mut self,
        relation: &mut TableDesc,
        action: &AlterAttribute,
    ) -> Result<(), SqlError> {
        let check_free = |name: &Ident| match relation.position_of(&name.value) {
            None => Ok(()),
            Some(_) => Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" already exists",
                    name.value, relation.name
                ),
            )),
        };
        let name = match action {
            AlterAttribute::Add(def) => {
                check_free(&def.name)?;
                let added = self.attribute(def, next_attnum(&relation.columns)?)?;
                relation.columns.push(added);
                return Ok(());
            }
            AlterAttribute::Drop { name, if_exists } => match column(relation, name) {
                Err(error) if *if_exists => {
                    let message = format!("{}, skipping", error.message);
                    self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                    return Ok(());
                }
                _ => name,
            },
            AlterAttribute::Retype(def) => &def.name,
            AlterAttribute::Rename(from, to) => check_free(to).map(|()| from)?,
        };
        let position = column(relation, name)?;
        for old in relation.columns.iter_mut().skip(position).take(1) {
            match action {
                AlterAttribute::Retype(def) => {
                    let new = self.attribute(def, old.attnum)?;
                    (old.ty, old.domain, old.collation) = (new.ty, new.domain, new.collation);
                }
                AlterAttribute::Rename(_, to) => old.name.clone_from(&to.value),
                AlterAttribute::Add(_) | AlterAttribute::Drop { .. } => old.dropped = true,
            }
        }
        Ok(())
    }

    /// Carries the statement's changes of row types to all that uses them.
    pub(crate) async fn follow_row_types(&mut self) -> Result<(), SqlError> {
        while let Some((oid, old)) = self.change.take_changed_row_type() {
            let (Some(ty), new) = (oid.row_type(), self.catalog().tables.get(&oid).cloned()) else {
                continue;
            };
            if let Some(new) = &new {
                self.check_column_types(new, ty)?;
                self.check_uses_new_types(old.as_ref(), new)?;
            }
            match (old, new) {
                (Some(old), Some(new)) if self.is_type_used(ty) => {
                    Box::pin(self.follow_change(&old, &new, ty)).await?;
                }
                (Some(_), None) if self.is_type_used(ty) => {
                    Box::pin(self.remove_types(&[ty].into())).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether a relation, a domain or a function may use the type.
    pub(crate) fn is_type_used(&self, ty: Oid) -> bool {
        let mut domains = self.catalog().domains();
        self.catalog().users_of(ty).next().is_some()
            || domains.any(|(_, domain)| domain.used_types().any(|used| used == ty))
            || self
                .catalog()
                .functions
                .values()
                .any(|own| own.required_types().any(|used| used == ty))
    }

    fn check_column_types(&self, relation: &TableDesc, own_type: Oid) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let held = catalog.with_used_types(relation.column_types().collect());
        let mut held =
            (held.iter()).filter_map(|ty| catalog.tables.get(&ty.relation_of_row_type()?));
        let Some(first) = held.next() else {
            return Ok(());
        };
        let is_temporary = |table: &TableDesc| table.schema == TEMPORARY;
        if !is_temporary(relation) && (is_temporary(first) || held.any(|t| is_temporary(t))) {
            return Err(SqlError::unsupported(
                "the row type of a temporary table in a permanent object",
            ));
        }
        let mut holders = catalog.types_holding(own_type).into_iter();
        if holders.any(|ty| catalog.is_nested_deeper(ty, NESTING_MAX)) {
            let message =
                format!("composite types can be nested at most {NESTING_MAX} levels deep");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    async fn follow_change(
        &mut self,
        old: &TableDesc,
        new: &TableDesc,
        ty: Oid,
    ) -> Result<(), SqlError> {
        let holders = self.catalog().types_holding(ty);
        let stored = self.catalog().stored_columns_of(&holders);
        let before = |attnum| {
            old.live_columns()
                .map(|(_, c)| c)
                .position(|c| c.attnum == attnum)
        };
        let now = |attnum| {
            new.live_columns()
                .map(|(_, c)| c)
                .find(|c| c.attnum == attnum)
        };
        let is_retyped = old.live_columns().any(|(_, was)| {
            now(was.attnum).is_some_and(|now| now.declared_type() != was.declared_type())
        });
        if let Some((table, position)) = stored.first().filter(|_| is_retyped) {
            return Err(is_stored_error(new, table, *position));
        }
        let lost = old
            .live_columns()
            .map(|(_, was)| was)
            .filter(|was| now(was.attnum).is_none_or(|now| now.ty != was.ty));
        let fields = new
            .live_columns()
            .map(|(_, c)| (c.ty.oid, before(c.attnum)));
        let fields = Vec::from_iter(fields);
        let is_same_shape =
            (fields.iter().map(|(_, at)| *at)).eq((0..old.live_columns().count()).map(Some));
        self.check_stored_sql(
            new,
            &holders,
            &Vec::from_iter(lost),
            !is_same_shape || is_retyped,
        )?;
        if is_same_shape {
            return Ok(());
        }
        let change = Reshaping { ty, fields };
        for oid in BTreeSet::from_iter(stored.iter().map(|(table, _)| table.oid)) {
            self.reshape_rows(oid, &change).await?;
        }
        Ok(())
    }

    /// Refuses a change of the row type of `relation` that stored SQL may not survive: SQL that names a `lost`
    /// attribute, or builds or expands a whole value of one of the `holders` if the type `is_reshaped`.
    fn check_stored_sql(
        &self,
        relation: &TableDesc,
        holders: &BTreeSet<Oid>,
        lost: &[&ColumnDesc],
        is_reshaped: bool,
    ) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let with_functions = catalog.with_dependents(holders.clone());
        let users = with_functions
            .iter()
            .flat_map(|used| catalog.users_of(*used));
        let users = Vec::from_iter(users.flat_map(|user| catalog.users_of(user.oid).chain([user])));
        let of_domains = catalog
            .domains()
            .filter(|(_, domain)| domain.used_types().any(|used| holders.contains(&used)));
        let of_domains = of_domains.flat_map(|(ty, domain)| {
            let texts = domain
                .checks
                .iter()
                .map(|check| &check.expr)
                .chain(&domain.default);
            texts.map(|text| (&ty.name, text))
        });
        let of_users = users
            .iter()
            .flat_map(|user| user.stored_sql().map(|text| (&user.name, text)));
        for (user, text) in of_users.chain(of_domains) {
            let lower = text.to_lowercase().replace('"', "");
            let names = |lost: &&ColumnDesc| {
                let key = (relation.oid, lost.attnum);
                columns_in(text).iter().any(|(own, _)| *own == key)
                    || self.stored_form() == DefinitionForm::Names
                        && lower.contains(&format!(".{}", lost.name.to_lowercase()))
            };
            if lost.iter().any(names)
                || is_reshaped && (has_syntax(text, ").*") || builds_value_of(text, holders))
            {
                let what = format!(
                    "a change of type \"{}\" on which an expression of \"{user}\" depends",
                    relation.name
                );
                return Err(SqlError::unsupported(what).with_hint(
                    "Drop the view, default, constraint or index first, and create it again afterwards.",
                ));
            }
        }
        Ok(())
    }

    async fn reshape_rows(&mut self, table: Oid, change: &Reshaping) -> Result<(), SqlError> {
        let old = self.table_now(table)?;
        let mut new = TableDesc::clone(&old);
        // Copies, so that the bound forms are discarded: they address attributes by position.
        for index in &mut new.indexes {
            *index = Arc::new(IndexDesc::clone(index));
        }
        for column in &mut new.columns {
            let declared = column.declared_type().oid;
            if declared
                .underlying_user_type()
                .is_some_and(Oid::is_composite)
            {
                column.domain = has_domain(declared, self).then_some(declared);
            }
        }
        if old.is_unpopulated {
            return self.change.put_table(new).map(drop);
        }
        let (before, sources) = (self.change.snapshot_so_far(), ColumnSources::new());
        self.rewrite_from(
            &before,
            new,
            &sources,
            Some(&|value| reshaped(value, change)),
        )
        .await
    }
}

/// The error for a change that PostgreSQL refuses while a column of a table holds values of the type.
fn is_stored_error(relation: &TableDesc, table: &TableDesc, position: usize) -> SqlError {
    let column = table
        .columns
        .get(position)
        .map_or("", |column| &column.name);
    let (kind, what) = match relation.is_composite() {
        true => ("type", "it"),
        false => ("table", "its row type"),
    };
    let message = format!(
        "cannot alter {kind} \"{}\" because column \"{}.{column}\" uses {what}",
        relation.name, table.name
    );
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
