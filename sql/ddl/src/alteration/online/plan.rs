//! [`RewritePlan`]: the rewrites of an ALTER TABLE. A *rehearsal* finds them: it runs the passes that change only
//! descriptors, without locks, and its result is never committed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::bind_stored_expression;
use pontoon_bind::definitions::stored::{check_calls, table_columns};
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::table::key;
use pontoon_engine::run::Runner;
use pontoon_engine::scale::Scaled;
use pontoon_kv::{ScanOptions, Txn, TxnOptions};
use pontoon_parse::statement::{AlterAction, AlterTable, SchemaChange};
use pontoon_types::Oid;
use pontoon_types::registry::Volatility;

use crate::alteration::alter_passes::{ColumnChanges, Pass};
use crate::alteration::rewrite::ColumnSource;
use crate::execute::Ddl;

/// Fewer rows, of fewer bytes, are copied under the lock: that takes no longer than the last round of a job.
const ROWS_MIN: Scaled<usize> = Scaled::new(10_000, 500);
const BYTES_MIN: usize = 4 << 20;

/// How ALTER TABLE gets the rows of its changed columns.
#[derive(Default)]
pub(crate) enum RewriteMode {
    /// It copies them in its transaction.
    #[default]
    Inline,
    /// It stops before it would read a row.
    Rehearsal,
    /// A job has copied them to these storage ids.
    Staged(BTreeMap<Oid, u32>, Arc<RewritePlan>),
}

/// The rewrite of one table.
pub(super) struct TableRewrite {
    pub(super) old: Arc<TableDesc>,
    /// It still names the old storage.
    pub(super) new: Arc<TableDesc>,
    /// The position of each retyped column, and its value over the old row.
    pub(super) values: Vec<(usize, Expr)>,
}

/// All rewrites of a statement.
pub(crate) struct RewritePlan {
    /// The committed catalog that the statement has run on.
    pub(super) base: Arc<CatalogSnapshot>,
    /// That with the new descriptors.
    pub(super) changed: Arc<CatalogSnapshot>,
    /// The table that the statement names.
    pub(super) root: Arc<TableDesc>,
    pub(super) tables: Vec<TableRewrite>,
    /// Plans with equal fingerprints stage equal rows and entries, and test them alike.
    pub(super) fingerprint: u64,
}

/// The statement, if it changes types and its early passes touch no row or sequence.
pub(super) fn type_change(statement: &SchemaChange) -> Option<&AlterTable> {
    let SchemaChange::AlterTable(alter) = statement else {
        return None;
    };
    let has = |pass| alter.actions.iter().any(|own| Pass::of(own) == pass);
    let drops_column = |own: &AlterAction| matches!(own, AlterAction::DropColumn { .. });
    (has(Pass::SetType) && !has(Pass::AddColumn) && !alter.actions.iter().any(drops_column))
        .then_some(alter)
}

/// Whether an expression is an integer column as another integer type.
fn is_integer_column(expr: &Expr, position: usize) -> bool {
    matches!(expr.ty().oid, Oid::INT2 | Oid::INT4 | Oid::INT8)
        && match expr {
            Expr::Column(id, _) => id.0 as usize == position,
            Expr::Cast { arg, .. } => is_integer_column(arg, position),
            _ => false,
        }
}

/// Whether an expression calls a user's function that may read tables.
fn may_read_tables(expr: &Expr) -> bool {
    let mut found =
        matches!(expr, Expr::UserCall { callee, .. } if callee.volatility != Volatility::Immutable);
    with_stack(|| expr.for_each_child(&mut |child| found |= may_read_tables(child)));
    found
}

fn add_to(hasher: &mut DefaultHasher, part: &impl serde::Serialize) -> Result<(), SqlError> {
    hasher.write(&serde_json::to_vec(part).map_err(SqlError::internal)?);
    Ok(())
}

impl RewritePlan {
    /// Rehearses a statement on the newest catalog. `None` if a job cannot do its rewrites, or it has none.
    pub(super) async fn of(
        runner: &Runner,
        statement: &SchemaChange,
    ) -> Result<Option<Self>, SqlError> {
        let Some(alter) = type_change(statement) else {
            return Ok(None);
        };
        let (_, base) = runner.shared.refresh_catalog().await?;
        let txn = runner.shared.engine.db.begin(TxnOptions::default()).await?;
        let mut ddl = Ddl::new(
            Runner {
                txn,
                ..runner.clone()
            },
            &base,
        );
        ddl.rewrite_mode = RewriteMode::Rehearsal;
        ddl.authorize(statement)?;
        Box::pin(ddl.alter_table(alter)).await?;
        ddl.runner.txn.rollback();
        match ddl.column_changes.take() {
            Some(changes) => Self::of_changes(&mut ddl, &changes, base, alter),
            None => Ok(None),
        }
    }

    fn of_changes(
        ddl: &mut Ddl,
        changes: &ColumnChanges,
        base: Arc<CatalogSnapshot>,
        alter: &AlterTable,
    ) -> Result<Option<Self>, SqlError> {
        let (cx, mut hasher) = (
            ddl.runner.context(&base, Arc::from([])),
            DefaultHasher::new(),
        );
        let mut tables = Vec::new();
        for oid in &changes.rewritten {
            let (old, new) = (changes.original(*oid)?, ddl.table_now(*oid)?);
            if old.schema == TEMPORARY || old.storage_key != new.storage_key {
                return Ok(None);
            }
            let (columns, mut values) = (table_columns(&old.columns), Vec::new());
            for (position, source) in changes.sources.get(oid).into_iter().flatten() {
                let ColumnSource::OldRow(text) = source else {
                    return Ok(None);
                };
                let value = bind_stored_expression(&cx.for_stored_expressions(), text, &columns)?;
                if is_volatile(&value) || may_read_tables(&value) {
                    return Ok(None);
                }
                check_calls(&value, &ddl.rights())?;
                add_to(&mut hasher, text)?;
                values.push((*position, value));
            }
            let stored = (old.oid, old.storage, &old.columns, &old.storage_key);
            add_to(
                &mut hasher,
                &(stored, &new.columns, &new.indexes, &new.checks),
            )?;
            for ty in base.with_used_types(new.used_types()) {
                let relation = ty
                    .relation_of_row_type()
                    .and_then(|own| base.tables.get(&own));
                add_to(&mut hasher, &relation.map(|own| &own.columns))?;
            }
            tables.push(TableRewrite { old, new, values });
        }
        if tables.is_empty() {
            return Ok(None);
        }
        // A function's body may name any of these.
        add_to(&mut hasher, &Vec::from_iter(base.types.values()))?;
        add_to(&mut hasher, &Vec::from_iter(base.functions.values()))?;
        add_to(&mut hasher, &Vec::from_iter(base.collations.values()))?;
        Ok(Some(Self {
            root: changes.original(ddl.table(&alter.name)?.oid)?,
            changed: ddl.change.snapshot_so_far(),
            base,
            tables,
            fingerprint: hasher.finish(),
        }))
    }

    /// Whether the tables have enough rows for a job.
    pub(super) async fn is_large(&self, reader: &Txn) -> Result<bool, SqlError> {
        let (mut rows, mut bytes) = (0, 0);
        for table in &self.tables {
            let options = ScanOptions {
                limit: Some(ROWS_MIN.get() as u64),
                ..ScanOptions::default()
            };
            let mut scan = reader.scan(key::index_span(table.old.storage, key::PRIMARY), options);
            while let Some(batch) = scan.next_batch().await? {
                (rows, bytes) = (rows + batch.len(), bytes + batch.bytes());
                if rows >= ROWS_MIN.get() || bytes >= BYTES_MIN {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether the rewrite is known to keep every value of a column.
    pub(crate) fn keeps_values(&self, table: Oid, position: usize) -> bool {
        let own = self.tables.iter().filter(|own| own.old.oid == table);
        own.flat_map(|own| &own.values)
            .any(|(at, value)| *at == position && is_integer_column(value, position))
    }
}
