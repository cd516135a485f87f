//! ALTER COLUMN.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_bind::resolve_with_domain;
use pontoon_catalog::desc::{ColumnDesc, Identity, IndexDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::statement::{IdentityDef, SequenceOptions};
use pontoon_types::defined::catalog_text;
use pontoon_types::registry::{CastContext, registry};
use pontoon_types::{Oid, PgType, UserTypes, format_type};
use sqlparser::ast::{DataType, Expr, Ident, ObjectName};

use super::alter::column;
use super::online::RewriteMode;
use super::rewrite::ColumnSource;
use crate::execute::Ddl;
use crate::tables::create_table::{WantedSequence, check_column_type};
use crate::tables::expression::serial_default;

fn column_error(table: &TableDesc, name: &str, state: SqlState, what: &str) -> SqlError {
    SqlError::new(
        state,
        format!("column \"{name}\" of relation \"{}\" {what}", table.name),
    )
}

fn check_identity_type(ty: PgType) -> Result<(), SqlError> {
    if matches!(ty.oid, Oid::INT2 | Oid::INT4 | Oid::INT8) {
        return Ok(());
    }
    let message = "identity column type must be smallint, integer, or bigint";
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

/// Whether stored values of `old` are valid for `new` without a rewrite.
fn needs_no_rewrite(old: PgType, new: PgType) -> bool {
    let unlimited = new.typmod < 0;
    match (old.oid, new.oid) {
        (a, b) if a == b && unlimited && a != Oid::BPCHAR => true,
        (Oid::VARCHAR, Oid::VARCHAR) => old.typmod >= 0 && new.typmod >= old.typmod,
        (Oid::VARCHAR, Oid::TEXT) => true,
        (Oid::TEXT, Oid::VARCHAR) => unlimited,
        _ => false,
    }
}

/// Whether an assignment cast exists between the types, or between the elements of two arrays.
fn is_assignable(from: Oid, to: Oid) -> bool {
    let cast = || registry().cast(from, to);
    let element = |ty| registry().element_of(ty);
    from == to
        || matches!(to, Oid::TEXT | Oid::VARCHAR | Oid::BPCHAR)
        || cast().is_some_and(|c| c.context <= CastContext::Assignment)
        || element(from)
            .zip(element(to))
            .is_some_and(|(from, to)| is_assignable(from, to))
}

/// The error for a column, or its USING expression if `using`, that has no assignment cast to `ty`.
fn no_assignment_cast(ty: PgType, column: &str, using: bool, scope: &dyn UserTypes) -> SqlError {
    let shown = format_type(ty, scope);
    if using {
        let message = format!(
            "result of USING clause for column \"{column}\" cannot be cast automatically to type {shown}"
        );
        return SqlError::new(SqlState::DATATYPE_MISMATCH, message)
            .with_hint("You might need to add an explicit cast.");
    }
    let quoted = quoted(column);
    let message = format!("column \"{column}\" cannot be cast automatically to type {shown}");
    SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_hint(format!(
        "You might need to specify \"USING {quoted}::{shown}\"."
    ))
}

fn using_on_generated(column: &str) -> SqlError {
    let message = "cannot specify USING when altering type of generated column";
    SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message)
        .with_detail(format!("Column \"{column}\" is a generated column."))
}

/// Fails if an earlier action of the statement has changed the type of a column.
fn check_not_retyped(
    original: &TableDesc,
    position: usize,
    now: &ColumnDesc,
) -> Result<(), SqlError> {
    if original
        .columns
        .get(position)
        .map(ColumnDesc::declared_type)
        == Some(now.declared_type())
    {
        return Ok(());
    }
    let message = format!("cannot alter type of column \"{}\" twice", now.name);
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

impl Ddl {
    fn change_column(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        change: impl FnOnce(&TableDesc, &mut ColumnDesc) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let mut new = TableDesc::clone(table);
        if let Some(column) = new.columns.get_mut(position) {
            change(table, column)?;
        }
        self.change.put_table(new)?;
        Ok(())
    }

    /// SET DEFAULT, or DROP DEFAULT if `expr` is `None`.
    pub(crate) fn set_default(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        expr: Option<&Expr>,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let Some(old) = table.columns.get(position) else {
            return Err(SqlError::internal("column position out of range"));
        };
        if old.identity.is_some() {
            let mut error = column_error(
                table,
                &name.value,
                SqlState::SYNTAX_ERROR,
                "is an identity column",
            );
            if expr.is_none() {
                error =
                    error.with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead.");
            }
            return Err(error);
        }
        if old.generated.is_some() {
            return Err(column_error(
                table,
                &name.value,
                SqlState::SYNTAX_ERROR,
                "is a generated column",
            ));
        }
        let default = match expr {
            Some(expr) => Some(self.bind_default(expr, &name.value, old.ty)?.0),
            None => None,
        };
        // `nextval` of an owned sequence makes the column serial; dumps declare serials this way.
        let catalog = self.catalog();
        let own = catalog.sequences.values().find(|s| {
            s.owned_by == Some((table.oid, position)) && default == Some(serial_default(s.oid))
        });
        let sequence = own.map(|sequence| sequence.oid);
        self.change_column(table, name, |_, column| {
            column.sequence = sequence;
            column.default = default
                .filter(|text| column.domain.is_some() || !text.eq_ignore_ascii_case("null"));
            Ok(())
        })
    }

    pub(crate) async fn set_not_null(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        constraint: Option<&Ident>,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        self.validate_not_null(table, position).await?;
        self.change_column(table, name, |_, column| {
            column.not_null = true;
            if let Some(constraint) = constraint {
                column.tuning.not_null_name = Some(constraint.value.clone());
            }
            Ok(())
        })
    }

    pub(crate) fn drop_not_null(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let in_key = table
            .declared_primary_key()
            .is_some_and(|k| k.columns.iter().any(|c| c.column == position));
        if in_key {
            return Err(SqlError::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!("column \"{}\" is in a primary key", name.value),
            ));
        }
        let is_identity =
            |index: &&Arc<IndexDesc>| table.tuning.replica_identity_index == Some(index.oid);
        if table
            .indexes
            .iter()
            .find(is_identity)
            .is_some_and(|own| own.depends_on(position))
        {
            let message = format!(
                "column \"{}\" is in index used as replica identity",
                name.value
            );
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        self.change_column(table, name, |table, column| {
            if column.identity.is_some() {
                return Err(column_error(
                    table,
                    &column.name,
                    SqlState::SYNTAX_ERROR,
                    "is an identity column",
                ));
            }
            (column.not_null, column.tuning.not_null_name) = (false, None);
            Ok(())
        })
    }

    pub(crate) async fn set_type(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        (ty, collation): (&DataType, Option<&ObjectName>),
        using: Option<&Expr>,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        super::alter_tree::check_not_in_partition_key(table, position, "alter")?;
        let (written, (ty, domain)) = (ty, resolve_with_domain(ty, self)?);
        check_column_type(&name.value, ty)?;
        let collation = self.declared_collation(collation, ty, domain)?;
        let Some(old) = table.columns.get(position) else {
            return Err(SqlError::internal("column position out of range"));
        };
        if (self.catalog().statistics_of(table.oid))
            .any(|(_, own)| own.columns.contains(&old.attnum))
        {
            self.check_sampled_type(&old.name, ty.oid)?;
        }
        let original = self.column_changes()?.original(table.oid)?;
        check_not_retyped(&original, position, old)?;
        if let Some(sequence) = old.identity.and(old.sequence) {
            check_identity_type(domain.map_or(ty, PgType::new))?;
            let options = SequenceOptions {
                ty: Some(written.clone()),
                ..SequenceOptions::default()
            };
            if !matches!(self.rewrite_mode, RewriteMode::Rehearsal) {
                self.change_sequence(sequence, &options).await?;
            }
        }
        let reorders = self.catalog().collations_conflict(old.collation, collation);
        let mut new = TableDesc::clone(table);
        if let Some(column) = new.columns.get_mut(position) {
            column.collation = collation;
        }
        if (old.ty, old.domain) == (ty, domain) && using.is_none() && !reorders {
            return match old.collation == collation {
                true => Ok(()),
                false => self.change.put_table(new).map(drop),
            };
        }
        self.check_no_view_of_column(table, old)?;
        self.check_default_cast(old, ty)?;
        let source = self.conversion(&original, old, ty, using)?;
        let is_equated = self.catalog().equating_locale(collation).is_some();
        if is_equated
            && table
                .foreign_keys
                .iter()
                .any(|key| key.columns.contains(&position))
        {
            return Err(
                pontoon_bind::expressions::equated::not_for_nondeterministic("foreign keys"),
            );
        }
        let is_in_index_sql = |index: &Arc<IndexDesc>| {
            (index.is_partial_or_has_expressions() || is_equated) && index.depends_on(position)
        };
        let in_place = using.is_none()
            && domain.is_none()
            && needs_no_rewrite(old.ty, ty)
            && (!reorders || table.checks.is_empty())
            && !table.indexes.iter().any(is_in_index_sql);
        if let Some(column) = new.columns.get_mut(position) {
            (column.ty, column.domain) = (ty, domain);
            (column.tuning.storage, column.tuning.compression) = (None, None);
        }
        if reorders || !in_place && (using.is_some() || !is_lossless(old.ty.oid, ty.oid)) {
            self.check_not_generated_from(table, position)?;
        }
        let changes = self.column_changes()?;
        changes.fill(table.oid, position, source);
        changes.retyped.insert((table.oid, position));
        changes.rewritten.extend((!in_place).then_some(table.oid));
        self.change.put_table(new).map(drop)
    }

    /// The values of the column `old` as its new type `ty`, over the columns of the `original` table.
    fn conversion(
        &mut self,
        original: &TableDesc,
        old: &ColumnDesc,
        ty: PgType,
        using: Option<&Expr>,
    ) -> Result<ColumnSource, SqlError> {
        let (from, source) = match using {
            Some(_) if old.generated.is_some() => return Err(using_on_generated(&old.name)),
            Some(expr) => {
                let (bound, text) = self.bind_transform(expr, &old.name, ty, original)?;
                (bound.ty(), text)
            }
            None => (old.ty, names::always_quoted(&old.name)),
        };
        if !is_assignable(from.oid, ty.oid) {
            return Err(no_assignment_cast(ty, &old.name, using.is_some(), self));
        }
        let source = match from
            .padded_width()
            .filter(|_| from.oid == ty.oid && ty.has_blanks())
        {
            Some(width) => format!("pg_catalog.rpad({source}, {width})"),
            None => source,
        };
        Ok(ColumnSource::OldRow(cast_for_rewrite(&source, ty)))
    }

    /// Fails if rewriting the column at `position` would leave a generated column stale.
    fn check_not_generated_from(
        &mut self,
        table: &TableDesc,
        position: usize,
    ) -> Result<(), SqlError> {
        let Some((generated, source)) = self
            .generated_from(table, position)?
            .zip(table.columns.get(position))
        else {
            return Ok(());
        };
        let message = "cannot alter type of a column used by a generated column";
        let detail = format!(
            "Column \"{}\" is used by generated column \"{}\".",
            source.name, generated.name
        );
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
    }

    /// Binds the CHECK constraints with the table's new column types.
    pub(crate) fn rebind_checks(&mut self, table: &mut TableDesc) -> Result<(), SqlError> {
        for check in &mut table.checks {
            let expr = pontoon_parse::stored_expression(&check.expr)?;
            (check.expr, _) = self.bind_check(&expr, &table.name, &table.columns)?;
        }
        Ok(())
    }

    /// Fails if the column has a default and no assignment cast to `ty`. A default that begins with a quoted
    /// literal passes, unless either type is user-defined.
    fn check_default_cast(&self, old: &ColumnDesc, ty: PgType) -> Result<(), SqlError> {
        let shown = format_type(ty, self);
        if let Some(text) = &old.default {
            // The default is cast to the new type, like the rows.
            let is_user_defined = old
                .ty
                .oid
                .underlying_user_type()
                .or(ty.oid.underlying_user_type())
                .is_some();
            if !is_assignable(old.ty.oid, ty.oid) && (is_user_defined || !text.starts_with('\'')) {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "default for column \"{}\" cannot be cast automatically to type {shown}",
                        old.name
                    ),
                ));
            }
        }
        Ok(())
    }

    pub(crate) async fn add_identity(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        def: &IdentityDef,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let mut new = TableDesc::clone(table);
        let Some(old) = table.columns.get(position) else {
            return Err(SqlError::internal("column position out of range"));
        };
        let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
        if old.identity.is_some() {
            return Err(column_error(
                table,
                &name.value,
                state,
                "is already an identity column",
            ));
        }
        if old.default.is_some() {
            return Err(column_error(
                table,
                &name.value,
                state,
                "already has a default value",
            ));
        }
        if !old.not_null {
            return Err(column_error(
                table,
                &name.value,
                state,
                "must be declared NOT NULL before identity can be added",
            ));
        }
        check_identity_type(old.declared_type())?;
        let wanted = WantedSequence {
            column: position,
            options: def.options.clone(),
            ty: old.ty.oid,
            identity: Some(if def.always {
                Identity::Always
            } else {
                Identity::ByDefault
            }),
        };
        self.add_sequences(&mut new, vec![wanted]).await?;
        self.change.put_table(new)?;
        Ok(())
    }

    /// Alters an identity column and its sequence. `always`: true for SET GENERATED ALWAYS, false for BY
    /// DEFAULT, `None` if not given.
    pub(crate) async fn set_identity(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        always: Option<bool>,
        options: &SequenceOptions,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let old = table.columns.get(position);
        let Some((sequence, identity)) = old.and_then(|c| c.sequence.zip(c.identity)) else {
            return Err(column_error(
                table,
                &name.value,
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "is not an identity column",
            ));
        };
        let identity = match always {
            Some(true) => Identity::Always,
            Some(false) => Identity::ByDefault,
            None => identity,
        };
        self.change_column(table, name, |_, column| {
            column.identity = Some(identity);
            Ok(())
        })?;
        self.change_sequence(sequence, options).await
    }

    pub(crate) fn drop_identity(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        if_exists: bool,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        let old = table.columns.get(position);
        let Some(sequence) = old.and_then(|c| c.identity.and(c.sequence)) else {
            if if_exists {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!(
                        "column \"{}\" of relation \"{}\" is not an identity column, skipping",
                        name.value, table.name
                    ),
                );
                return Ok(());
            }
            return Err(column_error(
                table,
                &name.value,
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "is not an identity column",
            ));
        };
        if let Some(sequence) = self.catalog().sequences.get(&sequence).map(Arc::clone) {
            self.change.remove_sequence(&sequence)?;
        }
        self.change_column(table, name, |_, column| {
            column.identity = None;
            column.sequence = None;
            Ok(())
        })
    }

    pub(crate) fn drop_expression(
        &mut self,
        table: &Arc<TableDesc>,
        name: &Ident,
        if_exists: bool,
    ) -> Result<(), SqlError> {
        let position = column(table, name)?;
        if table
            .columns
            .get(position)
            .is_none_or(|c| c.generated.is_none())
        {
            let error = column_error(
                table,
                &name.value,
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "is not a stored generated column",
            );
            if if_exists {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{}, skipping", error.message),
                );
                return Ok(());
            }
            return Err(error);
        }
        self.change_column(table, name, |_, column| {
            column.generated = None;
            Ok(())
        })
    }
}

/// Casts an expression to a type without its typmod, so that a rewrite rejects overlong values rather than
/// truncating them.
pub(crate) fn cast_for_rewrite(expr: &str, ty: PgType) -> String {
    let ty = catalog_text::type_name(PgType::new(ty.oid));
    format!("CAST(({expr}) AS {ty})")
}

/// Whether an assignment cast is known never to change a value, though it may fail.
fn is_lossless(from: Oid, to: Oid) -> bool {
    let families: [&[Oid]; 2] = [
        &[Oid::INT2, Oid::INT4, Oid::INT8],
        &[Oid::TEXT, Oid::VARCHAR],
    ];
    families
        .iter()
        .any(|family| family.contains(&from) && family.contains(&to))
}
