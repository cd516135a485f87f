//! Binds the variables in the SQL of a function's body, and the conversions of values that are assigned to them.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::names;
use pontoon_parse::ddl::function::WrittenType;
use pontoon_parse::lexer::char_position;
use pontoon_parse::plpgsql::tree::{NameConflict, VariableReference};
use pontoon_types::defined::composite::has_domain;
use pontoon_types::defined::domain::base_of;
use pontoon_types::{Datum, Oid, PgType, UserTypes};
use sqlparser::ast::{Ident, ObjectName};

use crate::context::Binder;
use crate::expressions::coerce::Context;
use crate::expressions::collation::{Derivation, is_collatable, marked, not_collatable};
use crate::expressions::type_name::resolve_with_domain;
use crate::state::columns::RecordFields;
use crate::tree::{CastKind, Expr};

/// The declared type of a variable, a parameter or a field.
#[derive(Clone, Copy)]
pub struct DeclaredType {
    /// The type of its values.
    pub base: PgType,
    /// The type itself, if it is a domain or holds one.
    pub domain: Option<Oid>,
    /// That of a COLLATE clause, or of the column in `%TYPE`.
    pub collation: Option<Oid>,
}

impl DeclaredType {
    pub fn plain(oid: Oid) -> Self {
        Self::of_base(PgType::new(oid))
    }

    pub fn of_base(base: PgType) -> Self {
        Self {
            base,
            domain: None,
            collation: None,
        }
    }

    pub fn of(oid: Oid, types: &dyn UserTypes) -> Self {
        Self {
            base: base_of(oid, types).unwrap_or(PgType::new(oid)),
            domain: has_domain(oid, types).then_some(oid),
            collation: None,
        }
    }

    pub fn oid(self) -> Oid {
        self.domain.unwrap_or(self.base.oid)
    }
}

/// The type of the value that a variable has now.
#[derive(Clone, PartialEq)]
pub struct VariableType {
    pub ty: PgType,
    pub domain: Option<Oid>,
    /// For the type `record`, the fields of the assigned row.
    pub fields: Option<RecordFields>,
    pub collation: Option<Oid>,
    /// Those of `fields`, if one is not the default.
    pub field_collations: Option<Arc<[Derivation]>>,
}

/// The variables that a statement may name. Each is a parameter.
#[derive(Clone)]
pub struct Variables {
    pub references: Arc<[VariableReference]>,
    pub types: Vec<VariableType>,
    /// The name and the row type of each transition table. The arrays of their rows follow the other parameters.
    pub tables: Vec<(String, Oid)>,
    pub conflict: NameConflict,
    /// That of the call's arguments; `None` for the default.
    pub collation: Option<Oid>,
    /// For a statement that takes no parameters, such as CREATE TABLE AS, their values.
    pub constants: Option<Arc<[Datum]>>,
    /// The statement is of a `RETURN` or `BEGIN ATOMIC` body, whose names do not depend on the search path.
    pub is_in_bound_body: bool,
}

/// The error for a field of a record variable that holds no row.
pub fn unassigned_record(name: &str) -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("record \"{name}\" is not assigned yet"),
    )
    .with_detail("The tuple structure of a not-yet-assigned record is indeterminate.")
}

pub fn is_system_column(name: &str) -> bool {
    matches!(
        name,
        "tableoid" | "xmin" | "xmax" | "cmin" | "cmax" | "ctid"
    )
}

pub fn no_field(record: &str, field: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_COLUMN,
        format!("record \"{record}\" has no field \"{field}\""),
    )
}

impl Binder<'_> {
    /// Resolves a type that may be that of a column or of a relation's rows.
    pub fn declared_type(&self, written: &WrittenType) -> Result<DeclaredType, SqlError> {
        let (relation, column) = match written {
            WrittenType::Named(ty) => {
                return resolve_with_domain(ty, self).map(|(base, domain)| DeclaredType {
                    base,
                    domain,
                    collation: None,
                });
            }
            WrittenType::OfRelation(relation, column) => (relation, column),
        };
        let catalog = self.cx.catalog;
        catalog
            .rights(self.cx.eval.current_role())
            .check_qualifier(relation)?;
        let (schema, name) = names::split(catalog, relation)?;
        let found = match (self.cx.virtual_table)(schema.as_deref().unwrap_or("pg_catalog"), &name)
        {
            Some(table) => Some(table.oid),
            None => names::find(catalog, self.cx.search_path, schema.as_deref(), &name)
                .map(|own| own.oid()),
        };
        let found = found.and_then(|oid| catalog.typed_relation(oid).zip(oid.row_type()));
        let (table, row_type) =
            found.ok_or_else(|| names::missing(catalog, "relation", schema.as_deref(), &name))?;
        match column {
            None => Ok(DeclaredType::of(row_type, self)),
            Some(column) => match table.live_columns().find(|(_, own)| own.name == *column) {
                Some((_, own)) => Ok(DeclaredType {
                    base: own.ty,
                    domain: own.domain,
                    collation: own.collation,
                }),
                None => Err(SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("column \"{column}\" of relation \"{name}\" does not exist"),
                )),
            },
        }
    }

    /// `ty COLLATE name`.
    pub fn collated_type(
        &self,
        ty: DeclaredType,
        name: &ObjectName,
    ) -> Result<DeclaredType, SqlError> {
        let collation = Some(
            self.cx
                .catalog
                .collation_named(self.cx.search_path, name)?
                .oid,
        );
        match is_collatable(ty.base.oid) {
            true => Ok(DeclaredType { collation, ..ty }),
            false => Err(not_collatable(ty.base, self)),
        }
    }

    pub(crate) fn is_assignable(&self, from: Oid, to: Oid) -> bool {
        self.can_coerce(from, to, Context::Assignment)
    }

    /// Converts a value by an assignment cast, or else through its text.
    pub fn converted(&mut self, mut value: Expr, to: DeclaredType) -> Result<Expr, SqlError> {
        if !self.is_assignable(value.ty().oid, to.base.oid) {
            value = self.cast(value, CastKind::InOut, to.base.oid, false);
        }
        let value = self.coerce(value, to.base, Context::Assignment, 0)?;
        match to.domain {
            Some(domain) => self.cast_to_domain(value, domain),
            None => Ok(value),
        }
    }

    /// The variables that the current text sees. Views, policies and expanded functions see none.
    pub(crate) fn visible_variables(&self) -> Option<&Variables> {
        self.variables().filter(|_| self.text.sees_variables())
    }

    /// The variable whose name starts at a position with the part `first`.
    pub(crate) fn variable_at(
        &self,
        position: usize,
        first: &str,
    ) -> Option<(Expr, &VariableReference)> {
        let variables = self.visible_variables()?;
        let at = variables
            .references
            .binary_search_by_key(&position, |own| own.position)
            .ok()?;
        let reference = variables
            .references
            .get(at)
            .filter(|own| own.name.first().is_some_and(|own| own == first))?;
        let (parameter, variable) = (
            reference.parameter,
            variables.types.get(reference.parameter)?,
        );
        let (ty, of_domain) = (
            variable.ty,
            variable.domain.and_then(|own| self.collation_of_type(own)),
        );
        let value = match &variables.constants {
            Some(constants) => Expr::Const(constants.get(parameter)?.clone(), ty),
            None => Expr::Param(parameter, ty),
        };
        Some(
            match variable
                .collation
                .or(variables.collation)
                .or(of_domain)
                .filter(|_| is_collatable(ty.oid))
            {
                Some(own) => (
                    marked(value, Derivation::declared(Some(own)), false),
                    reference,
                ),
                None => (value, reference),
            },
        )
    }

    /// The names and values of the fields of a variable.
    fn fields_of_variable(
        &self,
        value: &Expr,
        reference: &VariableReference,
    ) -> Result<Vec<(Arc<str>, Expr)>, SqlError> {
        let fields = self.record_fields(&Expr::Param(reference.parameter, value.ty()));
        let fields = fields.ok_or_else(|| unassigned_record(&reference.name.join(".")))?;
        let fields = fields.iter().cloned().enumerate();
        let collations = self.visible_variables().and_then(|all| {
            all.types
                .get(reference.parameter)?
                .field_collations
                .as_deref()
        });
        Ok(fields
            .map(|(index, (name, ty))| {
                let field = Expr::Field {
                    record: Box::new(value.clone()),
                    index,
                    ty,
                };
                match collations.and_then(|all| all.get(index)) {
                    None | Some(Derivation::Default) => (name, field),
                    Some(own) => (name, marked(field, own.outside(), false)),
                }
            })
            .collect())
    }

    /// The variable, or the field of one, that has a name.
    fn variable_named(&self, name: &[Ident]) -> Option<Result<Expr, SqlError>> {
        let first = name.first()?;
        let (value, reference) = self.variable_at(char_position(first.span.start), &first.value)?;
        match name.get(reference.name.len()..)? {
            [] => Some(Ok(value)),
            [field] if value.ty().oid.is_record() => {
                Some(self.fields_of_variable(&value, reference).and_then(|all| {
                    let found = all.into_iter().find(|(own, _)| **own == field.value);
                    found.map(|(_, value)| value).ok_or_else(|| {
                        match is_system_column(&field.value) {
                            true => SqlError::unsupported("a system column of a row in a variable"),
                            false => no_field(&reference.name.join("."), &field.value),
                        }
                    })
                }))
            }
            _ => None,
        }
    }

    /// What a name means, of which `column` looks up the column.
    pub(crate) fn column_or_variable(
        &mut self,
        name: &[Ident],
        column: impl FnOnce() -> Result<Expr, SqlError>,
    ) -> Result<Expr, SqlError> {
        let conflict = self.visible_variables().map(|all| all.conflict);
        let variable = match self.variable_named(name) {
            None => return column().or_else(|error| self.named_argument(name, error)),
            Some(Ok(variable)) if conflict == Some(NameConflict::UseVariable) => {
                return Ok(variable);
            }
            Some(variable) => variable,
        };
        match column() {
            Err(error)
                if matches!(
                    error.state,
                    SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
                ) =>
            {
                variable
            }
            Ok(_) if variable.is_ok() && conflict == Some(NameConflict::Error) => {
                let written = ObjectName::from(name.to_vec());
                let message = format!(
                    "column reference \"{}\" is ambiguous",
                    names::parts(&written).join(".")
                );
                Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message)
                    .with_detail("It could refer to either a PL/pgSQL variable or a table column.")
                    .at(names::position(&written)))
            }
            column => column,
        }
    }

    /// The fields for `name.*`. `error` says why the name is not that of a table.
    pub(crate) fn variable_star(
        &self,
        name: &ObjectName,
        error: SqlError,
    ) -> Result<Vec<(Arc<str>, Expr)>, SqlError> {
        let parts = names::parts(name);
        match parts
            .first()
            .and_then(|first| self.variable_at(names::position(name), first))
        {
            Some((value, reference)) if reference.name == parts && value.ty().oid.is_record() => {
                self.fields_of_variable(&value, reference)
            }
            _ => Err(error),
        }
    }
}
