//! INSERT: builds rows with a value for each live (not dropped) column from VALUES or a query, filling in
//! defaults.

use std::cell::Cell;
use std::cmp::Ordering;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{ColumnDesc, Identity, TableDesc};
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::lexer::char_position;
use pontoon_parse::statement::{Insert, InsertTarget, Overriding};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, Query, SetExpr};

use super::returning::{Presence, RowImage};
use super::rule_body::RuleRows;
use super::view_write::{Destination, ViewDefault, Write};
use super::write::{RowTests, column, column_position};
use crate::context::Binder;
use crate::expressions::coerce::Assignee;
use crate::expressions::expansion::is_expansion;
use crate::expressions::subscript::Source;
use crate::position_of;
use crate::queries::lock::TableKey;
use crate::rights::access::attnums;
use crate::rights::policy::TestedRow;
use crate::routines::user_function::FunctionCalls;
use crate::scope::names::{Clause, Level, Namespace};
use crate::scope::system_column::RowVersion;
use crate::scope::table_oid::TableOid;
use crate::tree::{BoundInsert, CastKind, Column, Expr, Rel};

/// The columns that an INSERT supplies values for.
pub(crate) struct Targets<'a> {
    /// Their positions in the table. A column occurs once for each of its parts that is listed.
    positions: Vec<usize>,
    /// The statement's column list; empty if it has none.
    listed: &'a [InsertTarget],
    overriding: Option<Overriding>,
    /// For a view without a column list: `positions` ends before the first column that cannot be assigned, such
    /// as a computed one. This is the error if a row has a value for that column.
    beyond: Option<SqlError>,
    view_defaults: Vec<ViewDefault>,
    /// The number of values in a row, once that is checked.
    width: Cell<usize>,
}

impl<'a> Targets<'a> {
    /// The targets of an INSERT into the table or view `to`.
    fn of(
        to: &Destination,
        listed: &'a [InsertTarget],
        overriding: Option<Overriding>,
    ) -> Result<Self, SqlError> {
        if !to.is_view() {
            return Self::new(&to.table, listed, overriding);
        }
        let are_listed = !listed.is_empty();
        let names = match are_listed {
            true => listed.iter().map(|target| target.name.clone()).collect(),
            false => to.view_columns(),
        };
        let mut out = Self {
            positions: Vec::new(),
            listed,
            overriding,
            beyond: None,
            view_defaults: Vec::new(),
            width: Cell::new(0),
        };
        for name in &names {
            let position = to.column(name).and_then(|name| {
                let position = column_position(&to.table, &name)?;
                let message = format!("multiple assignments to same column \"{}\"", name.value);
                match out.is_repeated(position) {
                    true => Err(SqlError::new(SqlState::SYNTAX_ERROR, message)),
                    false => Ok(position),
                }
            });
            match position {
                Ok(position) => out.positions.push(position),
                Err(error) if are_listed => return Err(error),
                Err(error) => {
                    return Ok(Self {
                        beyond: Some(error),
                        ..out
                    });
                }
            }
        }
        Ok(out)
    }

    pub(crate) fn new(
        table: &TableDesc,
        listed: &'a [InsertTarget],
        overriding: Option<Overriding>,
    ) -> Result<Self, SqlError> {
        let mut out = Self {
            positions: Vec::with_capacity(listed.len()),
            listed,
            overriding,
            beyond: None,
            view_defaults: Vec::new(),
            width: Cell::new(0),
        };
        for InsertTarget { name, .. } in listed {
            let position = column_position(table, name)?;
            if out.is_repeated(position) {
                let message = format!("column \"{}\" specified more than once", name.value);
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message)
                    .at(char_position(name.span.start)));
            }
            out.positions.push(position);
        }
        if listed.is_empty() {
            out.positions
                .extend(table.live_columns().map(|(position, _)| position));
        }
        Ok(out)
    }

    /// The target with this number, if it is a part of a column.
    fn part(&self, number: usize) -> Option<&InsertTarget> {
        self.listed
            .get(number)
            .filter(|target| !target.path.is_empty())
    }

    /// Whether the next target, which is in the column at `position`, overlaps with an earlier one.
    fn is_repeated(&self, position: usize) -> bool {
        let earlier = self.positions.iter().position(|other| *other == position);
        earlier.is_some_and(|earlier| {
            self.part(earlier)
                .and(self.part(self.positions.len()))
                .is_none()
        })
    }

    fn check_width(&self, values: usize, at: usize) -> Result<(), SqlError> {
        self.width.set(values);
        if let Some(error) = self
            .beyond
            .as_ref()
            .filter(|_| values > self.positions.len())
        {
            return Err(error.clone());
        }
        let message = match values.cmp(&self.positions.len()) {
            Ordering::Greater => "INSERT has more expressions than target columns",
            Ordering::Less if !self.listed.is_empty() => {
                "INSERT has more target columns than expressions"
            }
            _ => return Ok(()),
        };
        Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at))
    }
}

/// The attnums of the columns that an INSERT supplies: those `listed`, or else the first `width`.
pub(crate) fn supplied_attnums(
    table: &TableDesc,
    listed: &[InsertTarget],
    width: usize,
) -> Vec<i16> {
    match listed {
        [] => table
            .live_columns()
            .take(width)
            .map(|(_, c)| c.attnum)
            .collect(),
        _ => attnums(table, listed.iter().map(|target| &target.name)),
    }
}

/// Fails for a constant that does not fit its column. As in PostgreSQL, no default draws a sequence value then.
fn check_constant(value: &Expr) -> Result<(), SqlError> {
    match value {
        Expr::Cast {
            arg,
            kind: CastKind::Typmod,
            ty,
            explicit,
        } if let Expr::Const(constant, _) = &**arg => {
            pontoon_types::typmod::apply(constant.clone(), *ty, *explicit).map(drop)
        }
        _ => Ok(()),
    }
}

impl Binder<'_> {
    /// Binds INSERT. The caller has put its WITH queries in scope.
    pub(crate) fn insert(
        &mut self,
        i: &Insert,
        input: Option<&RuleRows>,
    ) -> Result<BoundInsert, SqlError> {
        let Insert {
            with: _,
            table,
            alias,
            columns,
            overriding,
            source,
            on_conflict,
            returning,
        } = i;
        let to = self.destination((table, alias.as_ref()), false, Write::Insert)?;
        let columns = &*self.present_targets(to.named(), columns)?;
        let (t, targets) = (
            Arc::clone(&to.table),
            Targets {
                view_defaults: self.view_defaults(&to)?,
                ..Targets::of(&to, columns, *overriding)?
            },
        );
        let source = source.as_deref().map(|query| (query, plain_values(query)));
        let width = match &source {
            None => 0,
            Some((_, rows)) => rows
                .iter()
                .flatten()
                .next()
                .filter(|row| !row.iter().any(is_expansion))
                .map_or(usize::MAX, |row| row.len()),
        };
        let supplied = supplied_attnums(to.named(), columns, width);
        self.require_write(&to, Privileges::INSERT, Some(supplied));
        let rows = match source {
            None => self.insert_values(&t, &[&[]], &targets, input)?,
            Some((_, Some(rows))) => self.insert_values(&t, &rows, &targets, input)?,
            Some((query, None)) => self.insert_query(&t, query, &targets, input)?,
        };
        self.list_targets(i, to.named(), targets.width.get());
        // A proposed row that conflicts is not tested against the options.
        let tests_written_rows = on_conflict.is_some() && to.has_check_option();
        let mut insert = self.insert_rows(Arc::clone(&t), rows, tests_written_rows)?;
        let options = self.check_options(&to, &insert.columns)?;
        insert.tests.check_options = options;
        let alias = to.alias(alias.as_ref());
        if let Some(clause) = on_conflict {
            insert.on_conflict = Some(self.on_conflict(&to, alias, &insert.columns, clause)?);
        }
        let mut row = self.scope_of(&to, alias, &insert.columns)?;
        if t.is_partitioned() && !to.is_view() {
            let (_, table_oid) = self.new_oid_column(&t);
            row.table_oid = Some(TableOid::of_column(&table_oid, t.oid));
            insert.table_oid = Some(table_oid);
        }
        let mut version = RowVersion::Written;
        if on_conflict.is_some() && !returning.is_empty() {
            let existed = self.new_column("existed", PgType::new(Oid::BOOL));
            insert.existed = Some(existed.clone());
            version = RowVersion::Upserted(existed);
        }
        let key = match returning.is_empty() {
            true => None,
            false => self.inserted_key(&mut insert)?,
        };
        let row = row.with_system_columns(version, key);
        insert.returning = self.returning(returning, Namespace::of_table(row), |binder| {
            binder.inserted_images(&to, alias, &mut insert)
        })?;
        self.apply_insert_policies(&to, &mut insert)?;
        Ok(insert)
    }

    /// The rows before and after an insert. Gives one with ON CONFLICT the columns of the row that it may update.
    fn inserted_images(
        &mut self,
        to: &Destination,
        alias: &str,
        insert: &mut BoundInsert,
    ) -> Result<[RowImage; 2], SqlError> {
        let new = self.scope_of(to, alias, &insert.columns)?;
        let Some(existed) = &insert.existed else {
            return Ok([(new.clone(), Presence::Never), (new, Presence::Always)]);
        };
        let presence = Presence::Where(Expr::Column(existed.id, existed.ty));
        let columns = insert.table.live_columns();
        insert.previous = columns
            .map(|(at, own)| (at, self.table_column(own)))
            .collect();
        let old = self.scope_of(to, alias, &insert.previous)?;
        Ok([(old, presence), (new, Presence::Always)])
    }

    /// The key of a new row. Gives the insert the column of a hidden row id, if a row may get one.
    fn inserted_key(&mut self, insert: &mut BoundInsert) -> Result<Option<TableKey>, SqlError> {
        let (table, mut row) = (&insert.table, insert.columns.clone());
        let tree = self.tree_below(table, !table.is_partitioned())?;
        insert.row_id = match &tree {
            None => self.row_id_column(table),
            Some(tree) => {
                let table_oid = insert.table_oid.clone();
                row.extend(table_oid.map(|column| (tree.oid_position(), column)));
                self.lacking_key_columns(tree, &row).pop()
            }
        };
        row.extend(insert.row_id.clone());
        Ok(TableKey::within(table, tree.as_ref(), &row))
    }

    fn apply_insert_policies(
        &mut self,
        to: &Destination,
        insert: &mut BoundInsert,
    ) -> Result<(), SqlError> {
        let Some(guarded) = self.guarded_destination(to)? else {
            return Ok(());
        };
        let (commands, row) = (to.policy_commands(PolicyCommand::Insert), &insert.columns);
        let test = self.policy_test(&guarded, &commands, (TestedRow::New, row))?;
        insert.tests.policies = Some(test);
        match insert.on_conflict.as_mut().and_then(|c| c.update.as_mut()) {
            Some(update) => self.test_conflict_update(
                update,
                &guarded,
                &to.policy_commands(PolicyCommand::Update),
            ),
            None => Ok(()),
        }
    }

    /// An insert of `values` for each row of `input`, whose names are in `level`.
    pub(crate) fn insert_for_each(
        &mut self,
        table: Arc<TableDesc>,
        targets: &Targets<'_>,
        values: &[Ast],
        input: Rel,
        level: &Level<'_>,
    ) -> Result<BoundInsert, SqlError> {
        let values = self.insert_row(&table, values, targets, level)?;
        let exprs = values.into_iter().zip(self.new_row(&table)).collect();
        self.insert_rows(
            table,
            Rel::Project {
                input: Box::new(input),
                exprs,
            },
            false,
        )
    }

    /// A new column for each live column of the table.
    fn new_row(&mut self, table: &TableDesc) -> Vec<Column> {
        table
            .live_columns()
            .map(|(_, c)| self.table_column(c))
            .collect()
    }

    /// An insert of rows that have a value for each live column.
    fn insert_rows(
        &mut self,
        table: Arc<TableDesc>,
        source: Rel,
        is_row_by_row: bool,
    ) -> Result<BoundInsert, SqlError> {
        if is_row_by_row {
            self.uses.add_user_call(FunctionCalls::Volatile);
        }
        let positions = table.live_columns().map(|(position, _)| position);
        let columns: Vec<_> = positions.zip(source.output()).collect();
        self.note_generated(&table, &columns)?;
        self.note_write_of(&table, TriggerEvent::Insert);
        let tests = RowTests::of_row(columns.clone());
        Ok(BoundInsert {
            table,
            source,
            columns,
            table_oid: None,
            existed: None,
            previous: Vec::new(),
            row_id: None,
            on_conflict: None,
            returning: None,
            tests,
        })
    }

    fn insert_values(
        &mut self,
        t: &TableDesc,
        rows: &[&[Ast]],
        targets: &Targets<'_>,
        input: Option<&RuleRows>,
    ) -> Result<Rel, SqlError> {
        let names = input.map(RuleRows::namespace).unwrap_or_default();
        let (columns, level) = (self.new_row(t), Level::new(names, None));
        let mut bound = Vec::with_capacity(rows.len());
        for row in rows {
            if rows.first().is_some_and(|first| first.len() != row.len()) {
                let message = "VALUES lists must all be the same length";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                    .at(row.first().map_or(0, position_of)));
            }
            let row = self.expanded(row, &level)?;
            let values = self.insert_row(t, &row, targets, &level)?;
            values.iter().try_for_each(check_constant)?;
            bound.push(values);
        }
        let Some(input) = input else {
            return Ok(Rel::Values {
                rows: bound,
                columns,
            });
        };
        let (rel, values) = match bound.pop_if(|_| rows.len() == 1) {
            Some(only) => (input.rel.clone(), only),
            None => {
                let (rows, columns) = (bound, self.new_row(t));
                let values = Vec::from_iter(columns.iter().map(|c| Expr::Column(c.id, c.ty)));
                (input.beside(Rel::Values { rows, columns }, true), values)
            }
        };
        Ok(Rel::Project {
            input: Box::new(rel),
            exprs: values.into_iter().zip(columns).collect(),
        })
    }

    /// One row of VALUES as values of all live columns.
    fn insert_row(
        &mut self,
        t: &TableDesc,
        row: &[Ast],
        targets: &Targets<'_>,
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        targets.check_width(
            row.len(),
            row.get(targets.positions.len()).map_or(0, position_of),
        )?;
        level.clause.set(Clause::Plain("VALUES"));
        let mut values = Vec::with_capacity(t.columns.len());
        for (position, _) in t.live_columns() {
            let given = self.given_value(
                (t, position),
                targets,
                row.iter().map(Source::Written),
                level,
            )?;
            values.push(self.inserted_value(t, position, given, targets)?);
        }
        Ok(values)
    }

    /// Projects the rows of a query to the live columns.
    fn insert_query(
        &mut self,
        t: &TableDesc,
        query: &Query,
        targets: &Targets<'_>,
        input: Option<&RuleRows>,
    ) -> Result<Rel, SqlError> {
        let (row, beside) = (self.new_row(t), self.offer_rule_rows(query, input));
        let mut bound = self.bind_query(query, None, false)?;
        targets.check_width(bound.columns.len(), 0)?;
        for (n, target) in t.columns_at(&targets.positions).enumerate() {
            if targets.part(n).is_none()
                && bound
                    .columns
                    .get(n)
                    .is_some_and(|c| c.ty.oid == Oid::UNKNOWN)
            {
                self.coerce_output(&mut bound, n, PgType::new(target.ty.oid), 0)?;
            }
        }
        let (mut exprs, level) = (
            Vec::with_capacity(row.len()),
            Level::new(Namespace::default(), None),
        );
        level.clause.set(Clause::Plain("INSERT"));
        for ((position, _), new) in t.live_columns().zip(row) {
            let outputs = bound.columns.iter().map(Source::Output);
            let given = self.given_value((t, position), targets, outputs, &level)?;
            exprs.push((self.inserted_value(t, position, given, targets)?, new));
        }
        if let Some(rows) = beside {
            bound.rel = rows.beside(bound.rel, false);
        }
        Ok(Rel::Project {
            input: Box::new(bound.rel),
            exprs,
        })
    }

    /// The value that `sources`, one for each target, give to a column, and its position in the text. Parts are
    /// assigned to NULL, not to the default.
    fn given_value<'s>(
        &mut self,
        (t, position): (&TableDesc, usize),
        targets: &Targets<'_>,
        sources: impl Iterator<Item = Source<'s>>,
        level: &Level<'_>,
    ) -> Result<Option<(Expr, usize)>, SqlError> {
        let (ty, mut value) = (column(t, position)?.ty, None);
        let all = targets.positions.iter().zip(sources).enumerate();
        for (number, (_, source)) in all.filter(|(_, (own, _))| **own == position) {
            match targets.part(number) {
                None if source.is_default() => return Ok(None),
                None => return self.source_value(source, level).map(Some),
                Some(InsertTarget { name, path }) => {
                    if value.is_none() {
                        self.count_chain(
                            targets
                                .positions
                                .iter()
                                .filter(|own| **own == position)
                                .count(),
                        )?;
                    }
                    let before = value.unwrap_or(Expr::Const(Datum::Null, ty));
                    value = Some(self.with_path((name, before), path, source, level)?);
                }
            }
        }
        Ok(value.map(|value| (value, 0)))
    }

    /// The value of a column: the `given` one, which comes with its position in the text, or the default. A
    /// generated column gets NULL, for the executor to replace.
    fn inserted_value(
        &mut self,
        t: &TableDesc,
        position: usize,
        given: Option<(Expr, usize)>,
        targets: &Targets<'_>,
    ) -> Result<Expr, SqlError> {
        let c = column(t, position)?;
        let given = match targets
            .view_defaults
            .iter()
            .find(|own| own.position == position)
        {
            Some(own) if given.is_none() => Some((self.default_of(&own.view, own.column)?, 0)),
            _ => given,
        };
        match (given, c.identity, targets.overriding) {
            (None, ..) if c.generated.is_some() => Ok(Expr::Const(Datum::Null, c.ty)),
            (Some((_, at)), ..) if c.generated.is_some() => Err(generated_always(c).at(at)),
            (None, ..) | (_, Some(_), Some(Overriding::User)) => self.default_of(t, position),
            (Some((_, at)), Some(Identity::Always), None) => Err(generated_always(c).at(at)),
            (Some((value, at)), ..) => {
                self.coerce_assign(value, c.ty, at, Assignee::Column(&c.name))
            }
        }
    }
}

fn generated_always(c: &ColumnDesc) -> SqlError {
    let e = SqlError::new(
        SqlState::GENERATED_ALWAYS,
        format!(
            "cannot insert a non-DEFAULT value into column \"{}\"",
            c.name
        ),
    );
    if c.generated.is_some() {
        e.with_detail(format!("Column \"{}\" is a generated column.", c.name))
    } else {
        e.with_detail(format!(
            "Column \"{}\" is an identity column defined as GENERATED ALWAYS.",
            c.name
        ))
        .with_hint("Use OVERRIDING SYSTEM VALUE to override.")
    }
}

/// The rows of a query that is only a VALUES list, without WITH, ORDER BY, LIMIT or a locking clause.
fn plain_values(q: &Query) -> Option<Vec<&[Ast]>> {
    let plain = q.with.is_none()
        && q.order_by.is_none()
        && q.limit_clause.is_none()
        && q.fetch.is_none()
        && q.locks.is_empty();
    match (&*q.body, plain) {
        (SetExpr::Values(v), true) => Some(v.rows.iter().map(|r| r.content.as_slice()).collect()),
        _ => None,
    }
}

impl BoundInsert {
    /// A copy of what follows the rows.
    pub fn without_source(&self) -> Self {
        Self {
            table: Arc::clone(&self.table),
            source: Rel::Unit,
            columns: self.columns.clone(),
            table_oid: None,
            existed: self.existed.clone(),
            previous: self.previous.clone(),
            row_id: self.row_id.clone(),
            on_conflict: self.on_conflict.clone(),
            returning: self.returning.clone(),
            tests: self.tests.clone(),
        }
    }
}
