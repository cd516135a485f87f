//! [`RowQuery`]: what the caller of a watch may see of given rows of a table.
//!
//! It binds `SELECT to_jsonb(row) FROM table WHERE filter` as the caller, and puts the rows in the place of the scan. So
//! privileges, policies and their barrier are those of that query.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::Privileges;
use pontoon_bind::tree::{ColId, Column, Derivation, Expr, Rel};
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_engine::run::{Runner, rows_of};
use pontoon_parse::Parsed;
use pontoon_plan::result::Outcome;
use pontoon_types::{Datum, Oid, PgType};

/// The column that numbers the given rows. The binder counts its own from 0.
const NUMBER: ColId = ColId(1 << 20);

/// A row with a value for each column of the watched table's descriptor, and the table that stores it.
pub(super) struct GivenRow {
    pub(super) table: Oid,
    pub(super) values: Vec<Datum>,
}

pub(super) struct RowQuery {
    runner: Runner,
    catalog: Arc<CatalogSnapshot>,
    pub(super) table: Arc<TableDesc>,
    query: Arc<Parsed>,
}

fn number_column() -> Column {
    Column {
        id: NUMBER,
        name: "number".into(),
        ty: PgType::new(Oid::INT8),
        collation: Derivation::Default,
    }
}

fn numbered() -> Expr {
    Expr::Column(NUMBER, PgType::new(Oid::INT8))
}

/// Replaces the scan at the bottom of a query, and passes the numbers of its rows up.
fn replace_scan(rel: &mut Rel, rows: &[GivenRow]) -> Result<(), SqlError> {
    let (columns, oid_position) = match rel {
        Rel::Project { input, exprs } => {
            exprs.push((numbered(), number_column()));
            return replace_scan(input, rows);
        }
        Rel::Filter { input, .. } | Rel::Barrier { input } => return replace_scan(input, rows),
        Rel::Scan { columns, .. } => (&*columns, None),
        Rel::TreeScan { tree, columns, .. } => (&*columns, Some(tree.oid_position())),
        _ => return Err(SqlError::unsupported("this filter of a watch")),
    };
    let values = |(number, row): (i64, &GivenRow)| {
        let value = |at: usize| match Some(at) == oid_position {
            true => Datum::Oid(row.table),
            false => row.values.get(at).cloned().unwrap_or_default(),
        };
        let given = columns
            .iter()
            .map(|(at, column)| Expr::Const(value(*at), column.ty));
        given
            .chain([Expr::Const(Datum::Int8(number), PgType::new(Oid::INT8))])
            .collect()
    };
    *rel = Rel::Values {
        rows: (0..).zip(rows).map(values).collect(),
        columns: columns
            .iter()
            .map(|(_, column)| column.clone())
            .chain([number_column()])
            .collect(),
    };
    Ok(())
}

impl RowQuery {
    /// Fails unless the role may read the table. It gets the columns that it may read.
    pub(super) fn new(
        runner: Runner,
        catalog: Arc<CatalogSnapshot>,
        table: Oid,
        filter: Option<&str>,
    ) -> Result<Self, SqlError> {
        let Some(table) = catalog.tables.get(&table).cloned() else {
            let message = format!("could not open a table with OID {}", table.0);
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
        };
        if table.view.is_some()
            || table.is_composite()
            || table.storage >= pontoon_kv::FIRST_PRIVATE_TABLE_ID
        {
            let message = format!("\"{}\" is not a permanent table", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let (rights, name) = (runner.rights(&catalog), quoted(&table.name));
        let may_read = |column: &&ColumnDesc| {
            rights
                .check_columns(&table, Privileges::SELECT, &[column.attnum])
                .is_ok()
        };
        let readable = table
            .live_columns()
            .map(|(_, column)| column)
            .filter(may_read);
        let pairs = Vec::from_iter(readable.map(|column| {
            format!(
                "{}, {name}.{}",
                pontoon_bind::literal(&column.name),
                quoted(&column.name)
            )
        }));
        // A call takes 100 arguments.
        let objects = pairs
            .chunks(50)
            .map(|pairs| format!("pg_catalog.jsonb_build_object({})", pairs.join(", ")));
        let object = Vec::from_iter(
            objects.chain(
                pairs
                    .is_empty()
                    .then(|| "'{}'::pg_catalog.jsonb".to_owned()),
            ),
        )
        .join(" || ");
        let filter = filter.unwrap_or("true");
        // As one expression, the filter cannot add a clause.
        pontoon_parse::expression(filter).map_err(|error| error.within(filter))?;
        let sql = format!(
            "SELECT 0::int8, {object} FROM {}.{name} WHERE ({filter}\n)",
            quoted(&table.schema_name)
        );
        let query = pontoon_parse::split(&sql)?.into_iter().next();
        let query = query
            .ok_or_else(|| SqlError::internal("a watch has no query"))?
            .into();
        Ok(Self {
            runner,
            catalog,
            table: Arc::clone(&table),
            query,
        })
    }

    /// For each row its JSON, unless a policy or the filter hides it.
    pub(super) async fn visible(&self, rows: &[GivenRow]) -> Result<Vec<Option<Datum>>, SqlError> {
        let without_position = |mut error: SqlError| {
            error.0.position = None;
            error
        };
        let mut bound = self
            .runner
            .bind(&self.catalog, &self.query.statement, &[])
            .map_err(without_position)?;
        let executable = Arc::get_mut(&mut bound.statement);
        let Some(Rel::Project { input, exprs }) =
            executable.and_then(|own| own.statement.source_mut())
        else {
            return Err(SqlError::unsupported("this filter of a watch"));
        };
        replace_scan(input, rows)?;
        exprs
            .iter_mut()
            .take(1)
            .for_each(|(first, _)| *first = numbered());
        let mut cx = self.runner.context(&self.catalog, Arc::from([]));
        cx.distribute = false;
        let mut visible = vec![None; rows.len()];
        if let Outcome::Rows {
            columns,
            mut source,
            ..
        } = pontoon_exec::execute(&bound.statement, cx).await?
        {
            while let Some(batch) = source.next().await? {
                for mut row in rows_of(batch, &columns) {
                    let number = row
                        .first()
                        .and_then(Datum::as_i64)
                        .and_then(|own| usize::try_from(own).ok());
                    if let Some(place) = number.and_then(|number| visible.get_mut(number)) {
                        *place = row.pop();
                    }
                }
            }
        }
        Ok(visible)
    }
}
