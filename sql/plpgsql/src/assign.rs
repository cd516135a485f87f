//! Converts values to declared types, and stores them in variables.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::variable::{DeclaredType, VariableType};
use pontoon_bind::tree::{Expr, OutputColumn};
use pontoon_catalog::desc::FIRST_USER_OID;
use pontoon_parse::plpgsql::settings::ExtraCheck;
use pontoon_parse::plpgsql::tree::{Embedded, Slot, Target};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::defined::composite::attributes;
use pontoon_types::record::field;
use pontoon_types::{Datum, Oid, PgType, RecordValue};

use super::frame::Frame;
use super::host::Environment;
use super::integer::overwrite;
use super::part::PathPart;

/// The most rows that a record variable may hold within one another.
const ROW_DEPTH_MAX: usize = 100;

pub(super) type TypedValue = (Datum, PgType);

#[derive(Clone)]
pub(super) struct Variable {
    pub(super) declared: DeclaredType,
    /// Differs from `declared` only for the type `record`.
    pub(super) actual: VariableType,
    pub(super) value: Datum,
}

impl Variable {
    pub(super) fn new(declared: DeclaredType, value: Datum, env: &Environment) -> Self {
        let (ty, fields) = match &value {
            Datum::Record(row) if row.ty() == Oid::RECORD => {
                let fields = fields_of(row)
                    .enumerate()
                    .map(|(at, (_, ty))| (row.name(at, env.eval.types()), ty));
                (declared.base, Some(fields.collect()))
            }
            Datum::Record(row) => (PgType::new(row.ty()), None),
            _ => (declared.base, None),
        };
        Self {
            declared,
            actual: VariableType {
                ty,
                domain: declared.domain,
                collation: declared.collation,
                field_collations: None,
                fields,
            },
            value,
        }
    }

    pub(super) fn typed_value(&self) -> TypedValue {
        (self.value.clone(), self.actual.ty)
    }
}

/// The fields of a row. One of the type `char(n)` carries its padding.
pub(super) fn fields_of(row: &RecordValue) -> impl Iterator<Item = TypedValue> {
    row.iter()
        .map(|(ty, value)| (value.clone(), PgType::new(*ty)))
}

/// A row of a statement as one value. NULL fills an empty row.
pub(super) fn row_value(columns: &[OutputColumn], mut row: Vec<Datum>) -> TypedValue {
    row.resize(columns.len(), Datum::Null);
    let fields = columns
        .iter()
        .zip(row)
        .map(|(column, value)| field(column.ty, value));
    let names = columns.iter().map(|column| Arc::clone(&column.name));
    (
        Datum::Record(Arc::new(RecordValue::named(
            fields.collect(),
            names.collect(),
        ))),
        PgType::new(Oid::RECORD),
    )
}

fn unequal_widths() -> SqlError {
    SqlError::new(
        SqlState::DATATYPE_MISMATCH,
        "number of source and target fields in assignment does not match",
    )
    .with_hint("Make sure the query returns the exact list of columns.")
}

/// A loop can nest rows without end, and all code that handles values recurses over them.
fn is_deeper(value: &Datum, depth: usize) -> bool {
    match value {
        Datum::Record(row) => {
            depth == 0 || row.iter().any(|(_, field)| is_deeper(field, depth - 1))
        }
        Datum::Array(array) if array.element == Oid::RECORD => {
            array.items.iter().any(|item| is_deeper(item, depth))
        }
        _ => false,
    }
}

/// The fields of a composite type, or of a record.
pub(super) struct RowType {
    pub(super) oid: Oid,
    pub(super) fields: Vec<(Arc<str>, DeclaredType)>,
}

impl RowType {
    pub(super) fn of_composite(oid: Oid, env: &Environment) -> Option<Self> {
        let types = env.eval.types();
        let fields = attributes(oid, types)?.iter();
        let fields = fields.map(|own| {
            (
                Arc::clone(&own.name),
                DeclaredType {
                    base: own.ty,
                    ..DeclaredType::of(own.declared, types)
                },
            )
        });
        Some(Self {
            oid,
            fields: fields.collect(),
        })
    }

    /// Converts values to a row of this type. Missing ones are NULL, and further ones are left out.
    pub(super) fn row(
        &self,
        mut values: impl Iterator<Item = TypedValue>,
        env: &Environment,
    ) -> Result<Datum, SqlError> {
        let fields = self.fields.iter().map(|(_, ty)| {
            Ok(field(
                ty.base,
                env.convert(values.next().unwrap_or((Datum::Null, ty.base)), *ty)?,
            ))
        });
        let fields = fields.collect::<Result<_, SqlError>>()?;
        Ok(Datum::Record(Arc::new(match self.oid {
            Oid::RECORD => RecordValue::named(
                fields,
                self.fields
                    .iter()
                    .map(|(name, _)| Arc::clone(name))
                    .collect(),
            ),
            oid => RecordValue::of_type(fields, oid),
        })))
    }

    /// The same with fields that need not satisfy their domains.
    pub(super) fn unchecked(mut self) -> Self {
        self.fields.iter_mut().for_each(|(_, ty)| ty.domain = None);
        self
    }
}

impl Environment {
    /// Converts a value as an assignment does.
    pub(super) fn convert(
        &self,
        (value, from): TypedValue,
        to: DeclaredType,
    ) -> Result<Datum, SqlError> {
        let (value, from) = match (&value, to.base.oid) {
            (_, Oid::RECORD | Oid::RECORD_ARRAY) if is_deeper(&value, ROW_DEPTH_MAX) => {
                let message = format!("rows can be nested at most {ROW_DEPTH_MAX} levels deep");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            (Datum::Null, _) | (Datum::Record(_), Oid::RECORD) => (value, to.base),
            (Datum::Record(row), oid) if row.ty() == oid => (value, to.base),
            (Datum::Record(row), oid) if let Some(ty) = RowType::of_composite(oid, self) => {
                (ty.row(fields_of(row), self)?, to.base)
            }
            _ => (value, from),
        };
        if from == to.base && to.domain.is_none() {
            return Ok(value);
        }
        eval(&*self.cast(from, to)?, &NoRow, &*self.eval, &[value])
    }

    /// The conversion of the parameter `$1`.
    fn cast(&self, from: PgType, to: DeclaredType) -> Result<Arc<Expr>, SqlError> {
        let types = [from, to.base].map(|own| (own.oid, own.typmod));
        let is_built_in =
            to.domain.is_none() && types.iter().all(|(oid, _)| oid.0 < FIRST_USER_OID);
        if is_built_in && let Some(known) = self.routines.casts.lock().get(&types) {
            return Ok(Arc::clone(known));
        }
        let cast = Arc::new(
            self.bind_context()
                .bind(|binder| binder.converted(Expr::Param(0, from), to))?,
        );
        self.routines
            .casts
            .lock()
            .extend(is_built_in.then(|| (types, Arc::clone(&cast))));
        Ok(cast)
    }
}

impl Frame<'_> {
    pub(super) fn store(&mut self, slot: Slot, value: TypedValue) -> Result<(), SqlError> {
        let (declared, definition) = (self.variable(slot)?.declared, self.definition(slot)?);
        let value = self.env.convert(value, declared)?;
        if value.is_null() && definition.is_not_null {
            let message = format!(
                "null value cannot be assigned to variable \"{}\" declared NOT NULL",
                definition.name
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        self.reset(slot, declared, value)
    }

    /// Assigns in place, if both the expression and the target are plain integers. Returns whether it did.
    pub(super) fn assign_integer(&mut self, target: &Target, sql: &Embedded) -> bool {
        let word = self
            .integer_form(sql)
            .and_then(|own| own.integer(&self.variables));
        match (word, self.variables.get_mut(target.slot)) {
            (Some(word), Some(own)) if target.path.is_empty() && own.declared.domain.is_none() => {
                overwrite(&mut own.value, word)
            }
            _ => false,
        }
    }

    pub(super) fn assign(
        &mut self,
        Target { slot, path }: &Target,
        value: TypedValue,
    ) -> Result<(), SqlError> {
        if path.is_empty() {
            return self.store(*slot, value);
        }
        let path = &self.evaluated(path)?;
        if let [PathPart::Element(subscripts)] = path.as_slice()
            && let [(Datum::Int4(index), _)] = subscripts.as_slice()
            && self.set_in_place(*slot, *index, &value)?
        {
            return Ok(());
        }
        let old = self.variable(*slot)?.clone();
        let declared = old.declared;
        let new = self.with_part((&self.definition(*slot)?.name, old), path, value)?;
        match declared.oid().is_record() {
            // The other fields may still be NULL in spite of their domains.
            true => self.reset(*slot, declared, new.0),
            false => self.store(*slot, new),
        }
    }

    /// `strict_multi_assignment`, which reports each target without a source, and the surplus once.
    fn check_widths(&self, sources: usize, targets: usize) -> Result<(), SqlError> {
        (0..targets.checked_sub(sources).unwrap_or(1)).try_for_each(|_| {
            self.routine
                .report(ExtraCheck::StrictMultiAssignment, &self.env, unequal_widths)
        })
    }

    /// [`Self::assign_row`] for a row of a statement. A record takes the collations of the columns.
    pub(super) fn assign_result(
        &mut self,
        targets: &[Target],
        columns: &[OutputColumn],
        row: Vec<Datum>,
    ) -> Result<(), SqlError> {
        self.assign_row(targets, row_value(columns, row))?;
        if let [Target { slot, path }] = targets
            && path.is_empty()
            && self.variable(*slot)?.actual.fields.is_some()
            && columns
                .iter()
                .any(|own| own.collation != Default::default())
        {
            self.variable_mut(*slot)?.actual.field_collations =
                Some(columns.iter().map(|own| own.collation).collect());
        }
        Ok(())
    }

    /// Assigns a row to one record, or its fields to several variables.
    pub(super) fn assign_row(
        &mut self,
        targets: &[Target],
        row: TypedValue,
    ) -> Result<(), SqlError> {
        if let [Target { slot, path }] = targets
            && path.is_empty()
            && self.variable(*slot)?.declared.base.oid.is_record()
        {
            if let (Datum::Record(source), Some(fields)) = (
                &row.0,
                attributes(
                    self.variable(*slot)?.declared.base.oid,
                    self.env.eval.types(),
                ),
            ) {
                self.check_widths(source.len(), fields.len())?;
            }
            return self.store(*slot, row);
        }
        let fields = match &row.0 {
            Datum::Record(row) => {
                self.check_widths(row.len(), targets.len())?;
                Some(fields_of(row))
            }
            Datum::Null => None,
            _ => {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    "cannot assign non-composite value to a row variable",
                ));
            }
        };
        let fields = fields
            .into_iter()
            .flatten()
            .chain(std::iter::repeat((Datum::Null, row.1)));
        targets
            .iter()
            .zip(fields)
            .try_for_each(|(target, value)| self.assign(target, value))
    }
}
