//! Binds a write to one or more *steps*: plain queries and writes that run in turn. A step reads the rows of an
//! earlier one as a CTE.
//!
//! Each data-modifying statement in WITH is a step, and so is a WITH query that several steps read. RETURNING
//! with subqueries is a query after its write. MERGE is a join, followed by a write for each action;
//! in WITH, those are nested in one step.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt;
use pontoon_base::stack::with_stack;
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::Statement;
use pontoon_parse::queries::with::{WithItem, WithWrites};

use super::rules::{Origin, Product, with_in_several};
use crate::analysis::size::check_depth;
use crate::analysis::walk::{every_expr_mut, every_rel_mut};
use crate::context::Binder;
use crate::queries::cte::{check_distinct_names, uses_of};
use crate::routines::user_function::FunctionCalls;
use crate::tree::{BoundQuery, BoundStatement, Column, Expr, OutputColumn, Rel, Returning};

/// A statement that runs as several.
#[derive(Clone, Debug)]
pub struct BoundSteps {
    /// The name of the whole statement's command.
    pub command: &'static str,
    /// In the order of execution.
    pub steps: Vec<Step>,
    pub merged_rows: Option<MergedRows>,
    /// The steps are the products of rules: whole statements, of which none reads the rows of another.
    pub is_sequence: bool,
    /// The command tag has the number of the client's rows, and not 0.
    pub counts_rows: bool,
}

/// The CTEs of a MERGE.
#[derive(Clone, Copy, Debug)]
pub struct MergedRows {
    /// The joined rows with the numbers of their clauses. Each action takes its rows from it.
    pub numbered: u32,
    /// The joined rows alone, if each gets its number only when its turn has come.
    pub joined: Option<u32>,
}

#[derive(Clone, Debug)]
pub struct Step {
    /// The CTE that holds its rows; `None` if its rows and their count go to the client.
    pub cte: Option<u32>,
    pub statement: BoundStatement,
    /// It is a write whose RETURNING has become another step, the only reader of its rows.
    pub(crate) is_split: bool,
}

impl Step {
    pub(crate) fn new(cte: Option<u32>, statement: BoundStatement) -> Self {
        Self {
            cte,
            statement,
            is_split: false,
        }
    }
}

/// A select list over the rows that a write returns. It is a step of its own if it has a subquery.
#[derive(Clone, Copy)]
pub struct LateReturning<'a> {
    pub written: &'a [Column],
    pub list: &'a [(Expr, Column)],
}

impl BoundSteps {
    pub(super) fn new(command: &'static str, steps: Vec<Step>) -> Self {
        Self {
            command,
            steps,
            merged_rows: None,
            is_sequence: false,
            counts_rows: true,
        }
    }

    /// The statement that runs the steps.
    fn into_statement(mut self) -> BoundStatement {
        if !self.is_sequence {
            self.steps = in_execution_order(self.steps);
        }
        match self.steps.as_slice() {
            [Step { cte: None, .. }] if self.counts_rows && !self.is_sequence => {
                self.steps.remove(0).statement
            }
            _ => BoundStatement::Steps(self),
        }
    }

    /// The step after the write at `position`, if it only computes a list for each of its rows.
    pub fn returning_after(&self, position: usize) -> Option<LateReturning<'_>> {
        let [write, next] = self.steps.get(position..)?.first_chunk()?;
        if let BoundStatement::Query(BoundQuery {
            rel: Rel::Project { input, exprs },
            ..
        }) = &next.statement
            && let Rel::CteRef { cte, columns } = &**input
            && write.is_split
            && write.cte == Some(*cte)
        {
            return Some(LateReturning {
                written: columns,
                list: exprs,
            });
        }
        None
    }

    /// The table that each write names.
    pub fn target_tables(&self) -> impl Iterator<Item = &TableDesc> {
        let all = self
            .steps
            .iter()
            .flat_map(|own| own.statement.plain_steps());
        all.filter_map(BoundStatement::target_table)
    }
}

pub(super) fn output_of(columns: &[Column]) -> Arc<[OutputColumn]> {
    let output = |column: &Column| OutputColumn {
        domain: None,
        name: Arc::clone(&column.name),
        ty: column.ty,
        origin: None,
        collation: column.collation,
    };
    columns.iter().map(output).collect()
}

impl Binder<'_> {
    /// Binds a statement that writes.
    pub(crate) fn write_statement(
        &mut self,
        statement: &Statement,
    ) -> Result<BoundStatement, SqlError> {
        let mut all = self.steps_of(statement)?;
        let mut depth = Ok(());
        for step in &mut all.steps {
            step.statement
                .for_each_rel(&mut |rel| match check_depth(rel) {
                    Ok(()) => self.add_reserved_columns(rel),
                    too_deep => depth = too_deep,
                });
        }
        depth.map(|()| all.into_statement())
    }

    /// Binds a statement whose rows go to the client.
    fn steps_of(&mut self, statement: &Statement) -> Result<BoundSteps, SqlError> {
        let command = match statement {
            Statement::Merge(tree) => {
                let merge = self.clauses.open(tree);
                return self.merge(merge);
            }
            Statement::WithWrites(tree) => {
                let with = self.clauses.open(tree);
                return self.with_writes(with);
            }
            Statement::Insert(_) => "INSERT",
            Statement::Update(_) => "UPDATE",
            Statement::Delete(_) => "DELETE",
            _ => "SELECT",
        };
        let mut products = self.products(statement)?;
        let last = |test: &dyn Fn(&Product) -> bool| products.iter().rposition(test);
        let counted = last(&|own| own.origin == Origin::Written)
            .or_else(|| last(&|own| own.origin == Origin::Instead && own.command == command));
        let shown = last(&|own| own.returns).or(counted);
        let mut all = BoundSteps::new(command, Vec::new());
        all.counts_rows = counted.is_some();
        let is_only = products.len() == 1;
        if let Some(only) =
            products.pop_if(|own| is_only && (shown.is_some() || own.command != "SELECT"))
        {
            all.steps = only.steps;
            return Ok(all);
        }
        all.is_sequence = true;
        for (at, Product { steps, command, .. }) in products.into_iter().enumerate() {
            let cte = (shown != Some(at)).then(|| self.ids.cte());
            let statement = BoundSteps::new(command, steps).into_statement();
            all.steps.push(Step::new(cte, statement));
        }
        Ok(all)
    }

    /// The steps of a query or a write.
    pub(super) fn plain_steps(&mut self, mut statement: BoundStatement) -> Vec<Step> {
        let Some((written, query)) = self.split_returning(&mut statement) else {
            return vec![Step::new(None, statement)];
        };
        let write = Step {
            cte: Some(written),
            statement,
            is_split: true,
        };
        vec![write, Step::new(None, query)]
    }

    /// The steps of a write in WITH, whose rows go to `cte`.
    fn steps_in_with(&mut self, write: &Statement, cte: u32) -> Result<Vec<Step>, SqlError> {
        let mut all = self.steps_of(write)?;
        if all.is_sequence {
            let message = "only a single unconditional DO INSTEAD rule is supported for data-modifying statements in WITH";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if all.merged_rows.is_some() {
            // Its checks then wait for the end of the whole statement.
            self.uses.add_user_call(FunctionCalls::Volatile);
            return Ok(vec![Step::new(Some(cte), all.into_statement())]);
        }
        for step in &mut all.steps {
            step.cte.get_or_insert(cte);
        }
        Ok(all.steps)
    }

    fn with_writes(&mut self, with: &WithWrites) -> Result<BoundSteps, SqlError> {
        self.count_chain(with.items.len())?;
        check_distinct_names(with.items.iter().map(WithItem::alias))?;
        let mut steps = Vec::new();
        for item in &with.items {
            match item {
                WithItem::Query(cte) => self.bind_cte(cte, with.recursive, None)?,
                WithItem::Write(alias, write) => {
                    let id = self.ids.cte();
                    steps.extend(self.steps_in_with(write, id)?);
                    let own = steps.iter().rfind(|step| step.cte == Some(id));
                    self.enter_write(id, alias, own.and_then(|step| step.statement.output()))?;
                }
            }
        }
        let mut body = self.steps_of(&with.body)?;
        if body.is_sequence {
            return Err(with_in_several());
        }
        body.steps.splice(..0, steps);
        self.leave_with_for_steps(with.items.len(), &mut body.steps)?;
        Ok(body)
    }

    /// A step that computes a CTE.
    pub(crate) fn query_step(&self, cte: u32, rel: Rel) -> Step {
        let columns = rel.output();
        let query = BoundQuery {
            rel,
            output: output_of(&columns),
            columns,
            takes_locks: self.locks.takes_any(),
        };
        Step::new(Some(cte), BoundStatement::Query(query))
    }

    /// Takes the `count` innermost CTEs out of scope. A WITH query that only the source of one step reads
    /// becomes part of that source; any other is appended to `steps` as a step of its own.
    pub(crate) fn leave_with_for_steps(
        &mut self,
        count: usize,
        steps: &mut Vec<Step>,
    ) -> Result<(), SqlError> {
        for _ in 0..count {
            interrupt::check()?;
            let Some((cte, reference)) = self.innermost_with_query() else {
                self.ctes.discard(1);
                continue;
            };
            let mut uses = 0;
            for step in steps.iter_mut() {
                step.statement
                    .for_each_rel(&mut |rel| uses += uses_of(cte, rel));
            }
            let mut sources = steps
                .iter_mut()
                .filter_map(|step| step.statement.source_mut());
            if let Some(only) = sources.find_map(|rel| (uses_of(cte, rel) == uses).then_some(rel)) {
                *only = self.leave_with(1, std::mem::replace(only, Rel::Unit))?;
            } else {
                let query = self.leave_with(1, reference)?;
                steps.push(self.query_step(cte, query));
            }
        }
        Ok(())
    }

    /// If RETURNING has a subquery, moves its whole list to a separate query. The write then returns the
    /// columns that this query needs, as a new CTE. Returns the id of the CTE, and the query.
    fn split_returning(&mut self, write: &mut BoundStatement) -> Option<(u32, BoundStatement)> {
        let mut beside_row = Vec::new();
        let (returning, source, row) = match write {
            BoundStatement::Insert(i) => {
                beside_row.extend(i.table_oid.iter().chain(&i.existed).cloned());
                let by_position = i.row_id.iter().chain(&i.previous);
                beside_row.extend(by_position.map(|(_, column)| column.clone()));
                (&mut i.returning, &Rel::Unit, i.columns.as_slice())
            }
            BoundStatement::Update(u) => (&mut u.returning, &u.source, u.returning_row.as_slice()),
            BoundStatement::Delete(d) => (&mut d.returning, &d.source, Default::default()),
            BoundStatement::Query(_) | BoundStatement::Steps(_) => return None,
        };
        let Returning { exprs, output } =
            returning.take_if(|r| r.exprs.iter().any(Expr::has_subquery))?;
        let columns: Vec<Column> = output
            .iter()
            .map(|c| self.output_column(Arc::clone(&c.name), c.ty, c.collation))
            .collect();
        let mut rel = Rel::Project {
            input: Box::new(Rel::Unit),
            exprs: exprs.into_iter().zip(columns.clone()).collect(),
        };
        let mut used = HashSet::new();
        every_expr_mut(&mut rel, &mut |expr| {
            if let Expr::Column(id, _) = expr {
                used.insert(*id);
            }
        });
        let mut inputs = self.output_with_table_oids(source);
        inputs.extend(
            row.iter()
                .map(|(_, column)| column.clone())
                .chain(beside_row),
        );
        inputs.retain(|column| used.contains(&column.id));
        let exprs = inputs.iter().map(|c| Expr::Column(c.id, c.ty)).collect();
        *returning = Some(Returning {
            exprs,
            output: output_of(&inputs),
        });
        let cte = self.ids.cte();
        if let Rel::Project { input, .. } = &mut rel {
            **input = Rel::CteRef {
                cte,
                columns: inputs,
            };
        }
        let takes_locks = self.locks.takes_any();
        Some((
            cte,
            BoundStatement::Query(BoundQuery {
                rel,
                columns,
                output,
                takes_locks,
            }),
        ))
    }
}

/// Orders steps as PostgreSQL does: the main statement, then the other writes from last to first. Each comes
/// after the steps that it reads.
fn in_execution_order(steps: Vec<Step>) -> Vec<Step> {
    fn append(mut step: Step, pending: &mut HashMap<u32, Step>, ordered: &mut Vec<Step>) {
        step.statement.for_each_rel(&mut |rel| {
            every_rel_mut(rel, &mut |rel| {
                if let Rel::CteRef { cte, .. } = rel
                    && let Some(input) = pending.remove(cte)
                {
                    with_stack(|| append(input, pending, ordered));
                }
                true
            });
        });
        ordered.push(step);
    }
    let (main, others): (Vec<_>, Vec<_>) = steps.into_iter().partition(|step| step.cte.is_none());
    let ids: Vec<u32> = others.iter().filter_map(|step| step.cte).collect();
    let (mut pending, mut ordered) = (ids.iter().copied().zip(others).collect(), Vec::new());
    for step in main {
        append(step, &mut pending, &mut ordered);
    }
    for id in ids.iter().rev() {
        if let Some(step) = pending.remove(id) {
            append(step, &mut pending, &mut ordered);
        }
    }
    ordered
}
