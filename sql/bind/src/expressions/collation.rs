//! Derives the collation of an expression by PostgreSQL's rules (parse_collate.c), and binds COLLATE.
//! [`super::collated`] applies it.
//!
//! COLLATE leaves a *marker* in the tree, a cast that does not change the value; folding removes it. A
//! conflict between collations is an error only where an ICU collation would decide an order or a case.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc};
use pontoon_catalog::names;
use pontoon_catalog::types::collation::{stored_name, user_defined};
use pontoon_parse::lexer::char_position;
use pontoon_types::collation::DEFAULT_COLLATION;
use pontoon_types::{Datum, Oid, PgType, UserTypes, format_type};
use sqlparser::ast::{Expr as Ast, ObjectName};

use super::coerce::{category, element_of};
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::Level;
use crate::tree::{CastKind, Column, Expr, SubqueryKind};

/// The collation of an expression, and how strongly it binds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Derivation {
    /// The database's collation, or none; it yields to any other.
    #[default]
    Default,
    /// That of a column or domain.
    Implicit(Oid),
    /// Two implicit collations differ.
    ImplicitConflict(Oid, Oid),
    /// That of a COLLATE clause.
    Explicit(Oid),
    /// Two COLLATE clauses differ.
    ExplicitConflict(Oid, Oid),
}

impl Derivation {
    /// The derivation of a column or domain that is declared with `collation`.
    pub fn declared(collation: Option<Oid>) -> Self {
        let collation = collation.filter(|oid| *oid != DEFAULT_COLLATION);
        collation.map_or(Self::Default, Self::Implicit)
    }

    /// The derivation of an operation on both.
    pub(crate) fn merged(self, other: Self) -> Self {
        let strength = |derivation| match derivation {
            Self::Default => 0,
            Self::Implicit(_) => 1,
            Self::ImplicitConflict(..) => 2,
            Self::Explicit(_) => 3,
            Self::ExplicitConflict(..) => 4,
        };
        match (self, other) {
            (Self::Implicit(a), Self::Implicit(b)) if a != b => Self::ImplicitConflict(a, b),
            (Self::Explicit(a), Self::Explicit(b)) if a != b => Self::ExplicitConflict(a, b),
            _ if strength(other) > strength(self) => other,
            _ => self,
        }
    }

    /// The derivation of a query's output column as an enclosing query sees it.
    pub(crate) fn outside(self) -> Self {
        match self {
            Self::Explicit(collation) => Self::declared(Some(collation)),
            other => other,
        }
    }

    /// Fails if a sort key has two implicit collations.
    pub(crate) fn check_sortable(self, catalog: &CatalogSnapshot) -> Result<(), SqlError> {
        match self {
            Self::ImplicitConflict(a, b) if catalog.collations_conflict(Some(a), Some(b)) => {
                Err(mismatch(catalog, "implicit", [a, b]).with_hint(
                    "You can choose the collation by applying the COLLATE clause to one or both expressions.",
                ))
            }
            _ => Ok(()),
        }
    }

    /// The collation; `None` for the default, and for a conflict between collations of byte order.
    ///
    /// # Errors
    /// `42P21`, `42P22` for another conflict. `purpose` completes the message.
    pub(crate) fn resolved(
        self,
        catalog: &CatalogSnapshot,
        purpose: &str,
    ) -> Result<Option<Oid>, SqlError> {
        self.resolved_or(catalog, || indeterminate(purpose))
    }

    /// [`Self::resolved`], with the message for a conflict of implicit collations.
    pub fn resolved_or(
        self,
        catalog: &CatalogSnapshot,
        message: impl FnOnce() -> String,
    ) -> Result<Option<Oid>, SqlError> {
        match self {
            Self::Implicit(oid) | Self::Explicit(oid) => {
                Ok(Some(oid).filter(|oid| *oid != DEFAULT_COLLATION))
            }
            Self::ImplicitConflict(a, b) if catalog.collations_conflict(Some(a), Some(b)) => {
                Err(SqlError::new(SqlState::INDETERMINATE_COLLATION, message())
                    .with_hint("Use the COLLATE clause to set the collation explicitly."))
            }
            Self::ExplicitConflict(a, b) if catalog.collations_conflict(Some(a), Some(b)) => {
                Err(mismatch(catalog, "explicit", [a, b]))
            }
            _ => Ok(None),
        }
    }
}

/// The usual message for a conflict of implicit collations.
pub fn indeterminate(purpose: &str) -> String {
    format!("could not determine which collation to use for {purpose}")
}

fn mismatch(catalog: &CatalogSnapshot, kind: &str, collations: [Oid; 2]) -> SqlError {
    let [a, b] = collations.map(|oid| catalog.collation(oid).map_or("", |c| &c.name));
    let message = format!("collation mismatch between {kind} collations \"{a}\" and \"{b}\"");
    SqlError::new(SqlState::COLLATION_MISMATCH, message)
}

pub fn is_collatable(ty: Oid) -> bool {
    ty == Oid::UNKNOWN || category(element_of(ty).unwrap_or(ty)) == 'S'
}

/// The error for COLLATE on a type that has no collation.
pub fn not_collatable(ty: PgType, types: &dyn UserTypes) -> SqlError {
    let message = format!(
        "collations are not supported by type {}",
        format_type(ty, types)
    );
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

/// Puts a marker around a value. `is_written` if it stands for a COLLATE clause.
pub(crate) fn marked(value: Expr, derivation: Derivation, is_written: bool) -> Expr {
    Expr::Cast {
        ty: value.ty(),
        arg: Box::new(value),
        kind: CastKind::Collate(derivation),
        explicit: is_written,
    }
}

/// The expression within the markers around it.
pub(crate) fn unmarked(mut e: &Expr) -> &Expr {
    while let Expr::Cast {
        arg,
        kind: CastKind::Collate(_),
        ..
    } = e
    {
        e = arg;
    }
    e
}

impl Binder<'_> {
    /// `expr COLLATE name`.
    pub(crate) fn collate(
        &mut self,
        expr: &Ast,
        name: &ObjectName,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let value = self.expr(expr, level)?;
        if let (Some(schema), _) = crate::queries::from::name_parts(name)? {
            self.check_qualifier(schema)?;
        }
        let collation = self
            .cx
            .catalog
            .collation_named(self.cx.search_path, name)?
            .oid;
        if !is_collatable(value.ty().oid) {
            return Err(not_collatable(value.ty(), self).at(position_of(expr)));
        }
        if let (Some(edits), Some(_)) = (self.recording.edits(), user_defined(Some(collation)))
            && let Some(last) = name.0.last().and_then(|part| part.as_ident())
        {
            edits.text.replace(
                names::position(name),
                char_position(last.span.end),
                stored_name(collation),
            );
        }
        Ok(marked(value, Derivation::Explicit(collation), true))
    }

    /// `COLLATION FOR (value)`.
    pub(crate) fn collation_for(&self, value: &Expr) -> Result<Expr, SqlError> {
        if !is_collatable(value.ty().oid) {
            return Err(not_collatable(value.ty(), self));
        }
        let collation = match self.derivation(value) {
            Derivation::Default if value.ty().oid == Oid::UNKNOWN => None,
            Derivation::Default => Some(DEFAULT_COLLATION),
            Derivation::Implicit(oid) | Derivation::Explicit(oid) => Some(oid),
            Derivation::ImplicitConflict(..) => None,
            conflict @ Derivation::ExplicitConflict(..) => {
                conflict.resolved(self.cx.catalog, "")?
            }
        };
        let name = collation.and_then(|oid| self.collation_name(oid));
        Ok(Expr::Const(
            name.map_or(Datum::Null, Datum::text),
            PgType::new(Oid::TEXT),
        ))
    }

    /// The collation of an expression. That of a row is the strongest of its fields'.
    pub(crate) fn derivation(&self, e: &Expr) -> Derivation {
        let ty = e.ty().oid;
        if !is_collatable(ty) && !element_of(ty).unwrap_or(ty).is_record() {
            return Derivation::Default;
        }
        let of_column = |column: &Column| self.columns.collation(column.id);
        match e {
            _ if let Some(own) = self
                .result_of_call(e)
                .and_then(|ty| self.collation_of_type(ty)) =>
            {
                Derivation::declared(Some(own))
            }
            _ if !is_collatable(ty) && ty.underlying_user_type().is_some() => self.of_composite(ty),
            Expr::Column(id, _) => self.columns.collation(*id),
            Expr::Cast {
                kind: CastKind::Collate(derivation),
                ..
            } => *derivation,
            Expr::Cast {
                kind: CastKind::Domain(domain),
                ..
            } if domain.collation != Derivation::Default => domain.collation,
            Expr::Subquery(query) => {
                Self::merge_all(query.columns.iter().map(|column| match query.kind {
                    SubqueryKind::PerRow => column.collation,
                    _ => of_column(column),
                }))
            }
            Expr::Field { record, index, .. } => match &**record {
                Expr::Subquery(query) if query.columns.len() > 1 => {
                    query.columns.get(*index).map(of_column).unwrap_or_default()
                }
                _ if let Some(mut fields) = self.fields_of_composite(record.ty().oid) => {
                    Derivation::declared(fields.nth(*index).and_then(|field| field.collation))
                }
                // It is not known which field of the record has the collation.
                _ => match self.derivation(record) {
                    Derivation::Implicit(oid) | Derivation::Explicit(oid) => {
                        Derivation::ImplicitConflict(oid, DEFAULT_COLLATION)
                    }
                    other => other,
                },
            },
            Expr::Row(fields, _) => self.derivation_of_fields(
                fields
                    .iter()
                    .map(|field| (with_stack(|| self.derivation(field)), field.ty().oid)),
            ),
            _ => {
                let mut all = Derivation::Default;
                e.for_each_child(&mut |operand| {
                    // A text that is computed from a row does not take the collation of its fields.
                    if is_collatable(operand.ty().oid) || !is_collatable(ty) {
                        all = all.merged(with_stack(|| self.derivation(operand)));
                    }
                });
                all
            }
        }
    }

    /// The collation of a domain, or of the elements of an array of one.
    pub(crate) fn collation_of_type(&self, declared: Oid) -> Option<Oid> {
        self.cx
            .catalog
            .domain(declared.underlying_user_type()?)?
            .collation
    }

    /// The collation of an operation on `operands`.
    pub(crate) fn derivation_of_all<'e>(
        &self,
        operands: impl IntoIterator<Item = &'e Expr>,
    ) -> Derivation {
        Self::merge_all(operands.into_iter().map(|operand| self.derivation(operand)))
    }

    fn merge_all(derivations: impl Iterator<Item = Derivation>) -> Derivation {
        derivations.fold(Derivation::Default, Derivation::merged)
    }

    /// The attributes of a composite type, or of the elements of an array type.
    pub(super) fn fields_of_composite(&self, ty: Oid) -> Option<impl Iterator<Item = &ColumnDesc>> {
        let relation = ty.underlying_user_type()?.relation_of_row_type()?;
        let columns = self.cx.catalog.tables.get(&relation)?.live_columns();
        Some(columns.map(|(_, column)| column))
    }

    fn of_composite(&self, ty: Oid) -> Derivation {
        let fields = self.fields_of_composite(ty).into_iter().flatten();
        self.derivation_of_fields(fields.map(|field| {
            let own = Derivation::declared(field.collation);
            (
                own.merged(with_stack(|| self.of_composite(field.ty.oid))),
                field.ty.oid,
            )
        }))
    }

    /// The derivation of a row whose fields have these derivations and types. Unlike an operand, a field with the
    /// default collation keeps that, and so conflicts with another.
    pub(crate) fn derivation_of_fields(
        &self,
        fields: impl Iterator<Item = (Derivation, Oid)>,
    ) -> Derivation {
        let (mut all, mut has_default) = (Derivation::Default, false);
        for (derivation, ty) in fields {
            all = all.merged(derivation);
            has_default |=
                derivation == Derivation::Default && self.cx.catalog.has_default_collated_text(ty);
        }
        match all {
            Derivation::Implicit(oid) | Derivation::Explicit(oid) if has_default => {
                Derivation::ImplicitConflict(oid, DEFAULT_COLLATION)
            }
            all => all,
        }
    }

    /// A new column for a value within one query, such as that of an aggregate.
    pub(crate) fn collated_column(
        &mut self,
        name: impl Into<Arc<str>>,
        ty: PgType,
        collation: Derivation,
    ) -> Column {
        let has_collation =
            is_collatable(ty.oid) || element_of(ty.oid).unwrap_or(ty.oid).is_record();
        let mut column = self.new_column(name, ty);
        if has_collation {
            column.collation = collation;
            self.columns.declare_collation(&column);
        }
        column
    }

    /// A new output column of a query.
    pub(crate) fn output_column(
        &mut self,
        name: impl Into<Arc<str>>,
        ty: PgType,
        collation: Derivation,
    ) -> Column {
        let mut column = self.collated_column(name, ty, collation.outside());
        if is_collatable(ty.oid) {
            column.collation = collation;
        }
        column
    }

    /// A new column for the values of a table's column.
    pub(crate) fn table_column(&mut self, column: &ColumnDesc) -> Column {
        let own = match column.collation {
            None => self.new_column(column.name.as_str(), column.ty),
            declared => self.collated_column(
                column.name.as_str(),
                column.ty,
                Derivation::declared(declared),
            ),
        };
        self.columns.declare_domain(own.id, column.domain);
        own
    }
}
