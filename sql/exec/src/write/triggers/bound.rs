//! [`BoundTrigger`]: a trigger for one event of one table. Converts rows to the records of its function, and back.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::definitions::stored::table_columns;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_catalog::stored_sql::column_reference::columns_in;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_plan::eval::holds;
use pontoon_types::array::ArrayValue;
use pontoon_types::defined::user_function::TriggerCall;
use pontoon_types::record::{RecordValue, field};
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, typmod};

use crate::ExecContext;
use crate::write::ByPosition;

pub(crate) struct BoundTrigger {
    pub(crate) desc: Arc<TriggerDesc>,
    pub(crate) table: Arc<TableDesc>,
    pub(super) event: TriggerEvent,
    condition: Option<Expr>,
    variables: [(Oid, Datum); 10],
}

pub(super) fn row_type(table: &TableDesc) -> Oid {
    table.oid.row_type().unwrap_or(Oid::RECORD)
}

/// A row with the positions of `table`, as a value of its row type.
pub(crate) fn record_of(table: &TableDesc, row: Option<&[Datum]>) -> Datum {
    let Some(row) = row else { return Datum::Null };
    let mut fields = Vec::with_capacity(table.columns.len());
    fields.extend(
        table
            .columns
            .iter()
            .zip(row)
            .filter(|(own, _)| own.is_live())
            .map(|(own, value)| field(own.ty, value.clone())),
    );
    Datum::Record(Arc::new(RecordValue::of_type(fields, row_type(table))))
}

/// Whether an update of the `assigned` columns counts as one of the column `attnum`.
fn is_updated(table: &TableDesc, attnum: i16, assigned: &[String]) -> bool {
    let column = |attnum| table.columns.iter().find(|own| own.attnum == attnum);
    let is_assigned = |attnum| column(attnum).is_some_and(|own| assigned.contains(&own.name));
    is_assigned(attnum)
        || column(attnum)
            .and_then(|own| own.generated.as_ref())
            .is_some_and(|sql| {
                table.has_row_trigger(TriggerTiming::Before, TriggerEvent::Update)
                    || columns_in(sql)
                        .iter()
                        .any(|((own, attnum), _)| *own == table.oid && is_assigned(*attnum))
            })
}

impl BoundTrigger {
    pub(super) fn new(
        desc: &Arc<TriggerDesc>,
        table: &Arc<TableDesc>,
        event: TriggerEvent,
        cx: &ExecContext,
    ) -> Result<Self, SqlError> {
        let condition = desc.condition.as_ref().map(|sql| {
            let (written, rows) = (
                pontoon_parse::expression(sql)?,
                table_columns(&table.condition_columns()),
            );
            cx.for_stored_expressions().bind(|binder| {
                binder.in_stored_sql(|binder| {
                    binder.over_columns(&written, "", &rows, "trigger WHEN conditions")
                })
            })
        });
        let items = Vec::from_iter(desc.clauses.arguments.iter().map(|own| Datum::text(&**own)));
        let count = i32::try_from(items.len()).map_err(SqlError::internal)?;
        let arguments = (count > 0).then(|| {
            Datum::Array(Arc::new(ArrayValue {
                element: Oid::TEXT,
                dims: vec![(count, 0)],
                items,
            }))
        });
        let (name, text) = (
            |own: &str| (Oid::NAME, Datum::text(own)),
            |own: &str| (Oid::TEXT, Datum::text(own)),
        );
        let variables = [
            name(&desc.name),
            text(desc.clauses.timing.keyword()),
            text(if desc.clauses.is_for_row {
                "ROW"
            } else {
                "STATEMENT"
            }),
            text(event.keyword()),
            (Oid::OID, Datum::Oid(table.oid)),
            name(&table.name),
            name(&table.name),
            name(&table.schema_name),
            (Oid::INT4, Datum::Int4(count)),
            (Oid::TEXT_ARRAY, arguments.unwrap_or_default()),
        ];
        Ok(Self {
            desc: Arc::clone(desc),
            table: Arc::clone(table),
            event,
            condition: condition.transpose()?,
            variables,
        })
    }

    pub(crate) fn is_after(&self) -> bool {
        self.desc.clauses.timing == TriggerTiming::After
    }

    /// Whether UPDATE OF and WHEN let it fire for OLD and NEW. `assigned` names the columns of SET.
    pub(crate) fn applies(
        &self,
        rows: &[Datum; 2],
        assigned: &[String],
        cx: &ExecContext,
    ) -> Result<bool, SqlError> {
        let (columns, table) = (&self.desc.columns, &self.table);
        let is_source_updated = |name: &str| {
            table
                .live_columns()
                .any(|(_, own)| own.name == name && is_updated(table, own.attnum, assigned))
        };
        let is_listed =
            || columns.is_empty() || columns.iter().any(|own| is_updated(table, *own, assigned));
        if self.event == TriggerEvent::Update
            && (!is_listed() || super::built_in::ignores_update(&self.desc, is_source_updated))
        {
            return Ok(false);
        }
        self.condition.as_ref().map_or(Ok(true), |own| {
            holds(own, &ByPosition(rows), &*cx.eval, &[])
        })
    }

    /// Runs its function for OLD and NEW, and the arrays of the transition tables. Returns a row of the table, or NULL.
    pub(crate) fn call(
        &self,
        rows: &[Datum; 2],
        tables: &[Datum],
        cx: &ExecContext,
    ) -> Result<Datum, SqlError> {
        let started = cx.start_measuring();
        let returned = self.call_function(rows, tables, cx);
        cx.measure_trigger(&self.table.name, &self.desc.name, started);
        returned
    }

    fn call_function(
        &self,
        rows: &[Datum; 2],
        tables: &[Datum],
        cx: &ExecContext,
    ) -> Result<Datum, SqlError> {
        let function = self.desc.function;
        if let Some(built_in) = registry().function(function) {
            return super::built_in::call(built_in.name, self, rows, &*cx.eval);
        }
        let names = self.desc.clauses.transition_tables.iter().zip(tables);
        cx.eval.user_code()?.call_trigger(&TriggerCall {
            trigger: self.desc.oid,
            function,
            row_type: row_type(&self.table),
            rows,
            variables: &self.variables,
            tables: names
                .filter_map(|(name, rows)| Some((name.as_deref()?, rows.clone())))
                .collect(),
        })
    }

    /// Copies the fields of a record that the function has returned into a row.
    pub(crate) fn store(&self, returned: &RecordValue, row: &mut [Datum]) -> Result<(), SqlError> {
        let (table, is_own_type) = (&self.table, returned.ty() == row_type(&self.table));
        if !table
            .live_columns()
            .map(|(_, own)| own.ty.oid)
            .eq(returned.iter().map(|(ty, _)| *ty))
        {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "returned row structure does not match the structure of the triggering table",
            ));
        }
        let places = table
            .columns
            .iter()
            .zip(row)
            .filter(|(own, _)| own.is_live());
        for ((column, place), (_, value)) in places.zip(returned.iter()) {
            *place = match value.is_null() || (is_own_type && column.ty.padded_width().is_none()) {
                true => value.clone(),
                false => typmod::apply(value.clone(), column.ty, false)?,
            };
        }
        Ok(())
    }
}
