//! Statements that split and merge the ranges of tables and indexes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_bind::tree::BoundStatement;
use pontoon_bind::{BindContext, KeyColumn};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::table::key;
use pontoon_engine::node::virtual_table;
use pontoon_engine::run::{Runner, rows_of};
use pontoon_exec as exec;
use pontoon_kv::{Db, Key, Span};
use pontoon_parse::Tree;
use pontoon_parse::statement::{AlterSplitPoints, ObjectKind, SplitPoints};
use pontoon_plan::result::Outcome;
use pontoon_types::Datum;
use sqlparser::ast::Query;

use crate::session::state::Session;
use crate::session::statement::done;

/// Maximum split points per statement.
const POINTS_MAX: usize = 10_000;

impl Session {
    /// ALTER TABLE | INDEX ... SPLIT AT and UNSPLIT. Not transactional: completed splits persist if the
    /// statement fails midway.
    pub(in crate::session) async fn split_at(
        &mut self,
        split: &AlterSplitPoints,
    ) -> Result<Outcome, SqlError> {
        let tag = match split.kind {
            ObjectKind::Index => "ALTER INDEX",
            _ => "ALTER TABLE",
        };
        let what = match split.points {
            SplitPoints::Split(_) => "SPLIT AT",
            SplitPoints::Unsplit(_) | SplitPoints::UnsplitAll => "UNSPLIT",
        };
        self.require_no_block(&format!("{tag} ... {what}"))?;
        let (txn, catalog) = self.begin_kv_statement().await?;
        let runner = self.runner(txn);
        if !runner.rights(&catalog).is_superuser() {
            return Err(denied(format!("must be superuser to use {what}")));
        }
        let Some(target) = Target::find(&runner, &catalog, split)? else {
            let name = names::parts(&split.name).join(".");
            self.shared.notice(SqlError::notice(
                Severity::Notice,
                SqlState::SUCCESSFUL_COMPLETION,
                format!("relation \"{name}\" does not exist, skipping"),
            ));
            return done(tag);
        };
        let (interrupts, db) = (runner.interrupts.clone(), self.shared.engine.db.clone());
        let work = apply_split_points(&runner, &catalog, &target, &split.points, &db);
        let merge_failures = interrupts.run(Box::pin(work)).await?;
        if let Some(reason) = merge_failures.first() {
            let unmerged = merge_failures.len();
            let notice = SqlError::notice(
                Severity::Notice,
                SqlState::SUCCESSFUL_COMPLETION,
                format!("{unmerged} ranges were not merged yet"),
            );
            let hint =
                "They merge with their neighbors once they are small and no replica is moving.";
            let notice = notice.with_detail(reason.clone()).with_hint(hint);
            self.shared.notice(notice);
        }
        done(tag)
    }
}

/// SPLIT AT splits ranges and *pins* the new boundaries, which prevents automatic merges. UNSPLIT unpins
/// boundaries and merges at them. Returns the reason for each merge that cannot happen yet.
async fn apply_split_points(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    target: &Target,
    what: &SplitPoints,
    db: &Db,
) -> Result<Vec<String>, SqlError> {
    let mut merge_failures = Vec::new();
    let removed_points = match what {
        SplitPoints::Split(query) => {
            for point in points(runner, catalog, target, query).boxed().await? {
                db.pin_split(&point).await?;
            }
            return Ok(merge_failures);
        }
        SplitPoints::Unsplit(query) => {
            let points = points(runner, catalog, target, query).boxed().await?;
            for point in &points {
                let (start, end) = (point.clone(), [&**point, &[0]].concat().into());
                db.unpin_splits(&Span { start, end }).boxed().await?;
            }
            points.into_iter().collect()
        }
        SplitPoints::UnsplitAll => db.unpin_splits(&target.span()).boxed().await?,
    };
    for point in removed_points {
        if let Err(error) = db.merge_at(&point).await {
            merge_failures.push(error.to_string());
        }
    }
    Ok(merge_failures)
}

/// The error for a split of rows that are ordered by their hidden row id.
fn not_ordered_by_a_key(table: &TableDesc) -> SqlError {
    let wrong = |message| SqlError::new(SqlState::WRONG_OBJECT_TYPE, message);
    let name = &table.name;
    let Some(key) = table.primary_key() else {
        return wrong(format!("table \"{name}\" has no primary key"))
            .with_hint("Its indexes can be split: ALTER INDEX ... SPLIT AT.");
    };
    wrong(format!(
        "rows of table \"{name}\" are not ordered by its primary key"
    ))
    .with_detail("A primary key that is deferrable or added later is stored as a secondary index.")
    .with_hint(format!(
        "Split the index \"{}\" with ALTER INDEX ... SPLIT AT.",
        key.name
    ))
}

/// The table or index to split.
struct Target {
    table: Arc<TableDesc>,
    /// The secondary index; `None` for the primary storage.
    index: Option<Arc<IndexDesc>>,
}

impl Target {
    fn find(
        runner: &Runner,
        catalog: &CatalogSnapshot,
        split: &AlterSplitPoints,
    ) -> Result<Option<Self>, SqlError> {
        let (schema, name) = names::split(catalog, &split.name)?;
        let schema = schema.as_deref();
        let found = names::find(catalog, &runner.values.search_path, schema, &name);
        let wrong = |message| Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        match (found, split.kind) {
            (Some(found), _) if found.schema() == TEMPORARY => {
                wrong(format!("\"{name}\" is temporary and has no ranges"))
            }
            (None, _) if split.if_exists => Ok(None),
            (None, _) => {
                Err(names::missing(catalog, "relation", schema, &name)
                    .at(names::position(&split.name)))
            }
            (Some(Relation::Table(table) | Relation::Index(table, _)), _)
                if table.is_partitioned() =>
            {
                Err(
                    SqlError::unsupported("a split point in a partitioned table")
                        .with_hint("Split its partitions."),
                )
            }
            (Some(Relation::Table(table)), ObjectKind::Table) => match table.row_id() {
                Some(_) => Err(not_ordered_by_a_key(&table)),
                None => Ok(Some(Self { table, index: None })),
            },
            (Some(Relation::Index(_, index)), ObjectKind::Index) if index.is_inverted() => Err(
                SqlError::unsupported("a split point in a gin or gist index"),
            ),
            (Some(Relation::Index(table, index)), ObjectKind::Index) => Ok(Some(Self {
                index: Some(index).filter(|index| !key::is_primary(index)),
                table,
            })),
            (Some(_), ObjectKind::Index) => wrong(format!("\"{name}\" is not an index")),
            (Some(_), _) => wrong(format!("\"{name}\" is not a table")),
        }
    }

    /// Its key columns, in order.
    fn columns(&self) -> Vec<KeyColumn<'_>> {
        let column = |(name, ty)| KeyColumn { name, ty };
        match &self.index {
            Some(index) => {
                let keys = index
                    .columns
                    .iter()
                    .take_while(|key| key.equating_locale.is_none());
                keys.filter_map(|key| key.name_and_type(&self.table))
                    .map(column)
                    .collect()
            }
            None => {
                let keys = self.table.columns_at(&self.table.storage_key);
                keys.map(|key| column((&key.name, key.ty))).collect()
            }
        }
    }

    /// All of its keys.
    fn span(&self) -> Span {
        let index = self.index.as_ref().map_or(key::PRIMARY, |index| index.id);
        key::index_span(self.table.storage, index)
    }

    /// The start key of the entries whose leading columns equal `values`.
    fn key(&self, values: &[Datum]) -> Result<Key, SqlError> {
        match &self.index {
            Some(index) => key::index_start(&self.table, index, values).map(Key::from),
            None => key::row_start(&self.table, values),
        }
    }
}

/// Evaluates `query` to the split keys.
async fn points(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    target: &Target,
    query: &Tree<Query>,
) -> Result<BTreeSet<Key>, SqlError> {
    let columns = target.columns();
    let bound = {
        let eval = runner.eval(catalog);
        let cx = BindContext {
            catalog,
            search_path: &runner.values.search_path,
            params: &[],
            eval: eval.as_ref(),
            virtual_table,
        };
        cx.bind_statement(
            |binder| {
                binder
                    .split_points(query, &columns)
                    .map(BoundStatement::Query)
            },
            |bound, _| Ok(exec::Executable::new(bound)),
        )?
    };
    let context = runner.context(catalog, Arc::from([]));
    let Outcome::Rows {
        columns: output_columns,
        mut source,
        ..
    } = exec::execute(&bound, context).await?
    else {
        return Err(SqlError::internal("a query without rows"));
    };
    let mut found = BTreeSet::new();
    while let Some(batch) = source.next().await? {
        for values in rows_of(batch, &output_columns) {
            found.insert(target.key(&values)?);
        }
        if found.len() > POINTS_MAX {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("a statement can have at most {POINTS_MAX} split points"),
            ));
        }
    }
    Ok(found)
}
