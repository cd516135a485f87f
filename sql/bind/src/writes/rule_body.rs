//! Binds the condition and the commands of a rule. A command reads the rows of the rewritten write as a further item
//! of its FROM, in which `old` and `new` are visible by qualified names.
//!
//! The body is stored as a view's query is. So a command finds the table that it writes, and the columns that it
//! assigns, by the names of the definition.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::ddl::rule::RuleBody;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::statement::{Insert, InsertTarget, SetClause};
use pontoon_parse::{Statement, SyntaxNode};
use pontoon_types::{Datum, Oid, PgType, format_type};
use sqlparser::ast::{AccessExpr, Ident, Query, Select, SetExpr, TableAlias};

use super::steps::output_of;
use super::write::{column, column_position, scope_entry};
use crate::analysis::walk::every_node_mut;
use crate::context::{BindContext, Binder};
use crate::definitions::deparse::identifier;
use crate::definitions::name_uses::span_of;
use crate::position_of;
use crate::queries::from::{BoundFromItem, Relation};
use crate::scope::names::{Clause, Level, NamedColumn, NamedTable, Namespace};
use crate::tree::{BoundQuery, BoundStatement, ColId, Column, Expr, JoinKind, OutputColumn, Rel};

/// The rows of a write, as the command of a rule reads them.
#[derive(Clone)]
pub(crate) struct RuleRows {
    pub(crate) rel: Rel,
    /// `old` and `new`.
    pub(crate) tables: Vec<NamedTable>,
}

impl RuleRows {
    pub(super) fn namespace(&self) -> Namespace {
        Namespace {
            tables: self.tables.clone(),
            columns: Vec::new(),
        }
    }

    /// Each of these rows beside each row of `right`, which may refer to them if it is `lateral`.
    pub(super) fn beside(&self, right: Rel, lateral: bool) -> Rel {
        match right {
            Rel::Unit => self.rel.clone(),
            right => Rel::Join {
                kind: JoinKind::Inner,
                left: Box::new(self.rel.clone()),
                right: Box::new(right),
                on: None,
                lateral,
            },
        }
    }
}

/// The SELECT whose FROM gets the rows of a rule.
fn outermost_select(query: &Query) -> Option<&Select> {
    match &*query.body {
        SetExpr::Select(select) => Some(select),
        SetExpr::Query(inner) => outermost_select(inner),
        _ => None,
    }
}

/// The stored text would not follow a renamed attribute.
fn refuse_fields(path: &[AccessExpr]) -> Result<(), SqlError> {
    match path.iter().any(|step| matches!(step, AccessExpr::Dot(_))) {
        true => Err(SqlError::unsupported("an assignment to a field in a rule")
            .with_hint("Assign the whole column.")),
        false => Ok(()),
    }
}

fn alias(name: &str) -> TableAlias {
    TableAlias {
        explicit: true,
        name: Ident::new(name),
        columns: Vec::new(),
        at: None,
    }
}

/// The reference to a row that the event lacks gets PostgreSQL's error.
fn with_missing_row(error: SqlError, event: TriggerEvent) -> SqlError {
    let row = match event {
        TriggerEvent::Insert => "old",
        _ => "new",
    };
    if error.message != format!("missing FROM-clause entry for table \"{row}\"") {
        return error;
    }
    let (event, row) = (event.keyword(), row.to_uppercase());
    let message = format!("ON {event} rule cannot use {row}");
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

/// Fails unless a rule is valid. Returns whether it has a RETURNING list.
pub fn validate_rule(cx: &BindContext<'_>, body: &RuleBody) -> Result<bool, SqlError> {
    let mut binder = Binder::new(cx).without_policies();
    let bound = pontoon_base::stack::with_stack(|| binder.rule_definition(body));
    let (table, statements) = bound.map_err(|error| with_missing_row(error, body.event))?;
    if binder.params.count() > 0 {
        let message = format!("there is no parameter ${}", binder.params.count());
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, message));
    }
    let writes = statements.iter().filter(|own| own.target_table().is_some());
    let message = match Vec::from_iter(writes.filter_map(BoundStatement::output)).as_slice() {
        [] => return binder.check_lookups().map(|()| false),
        _ if body.condition.is_some() => "RETURNING lists are not supported in conditional rules",
        _ if !body.is_instead => "RETURNING lists are not supported in non-INSTEAD rules",
        [list] => {
            binder.check_returned(&table, list)?;
            return binder.check_lookups().map(|()| true);
        }
        _ => "cannot have multiple RETURNING lists in a rule",
    };
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

impl Binder<'_> {
    /// Fails unless the RETURNING list of a rule has the columns of its relation.
    fn check_returned(&self, table: &TableDesc, list: &[OutputColumn]) -> Result<(), SqlError> {
        let invalid = |message: String| SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message);
        for (number, (entry, (_, column))) in (1..).zip(list.iter().zip(table.live_columns())) {
            let is_sized = entry.ty.typmod >= 0 && column.ty.typmod >= 0;
            let what = match entry.ty.oid == column.ty.oid {
                true if is_sized && entry.ty != column.ty => "size",
                true => continue,
                false => "type",
            };
            let [own, wanted] = [entry.ty, column.ty].map(|ty| format_type(ty, self));
            return Err(invalid(format!(
                "RETURNING list's entry {number} has different {what} from column \"{}\"",
                column.name
            ))
            .with_detail(format!(
                "RETURNING list entry has type {own}, but column has type {wanted}."
            )));
        }
        let excess = match list.len().cmp(&table.live_columns().count()) {
            std::cmp::Ordering::Equal => return Ok(()),
            std::cmp::Ordering::Less => "few",
            std::cmp::Ordering::Greater => "many",
        };
        Err(invalid(format!("RETURNING list has too {excess} entries")))
    }

    /// Binds a body apart from any write. Returns its relation, its condition as a query, and its commands.
    pub(crate) fn rule_definition(
        &mut self,
        body: &RuleBody,
    ) -> Result<(Arc<TableDesc>, Vec<BoundStatement>), SqlError> {
        self.rules.is_definition = true;
        let relation = self.relation(&body.table)?;
        self.note_lookup(&body.table, &relation);
        self.note_written_relation(&body.table, true);
        let Relation::Table(table) = relation else {
            return Err(SqlError::internal("a rule of a system catalog"));
        };
        let mut row = |has_row: bool| {
            let columns = table.live_columns().filter(|_| has_row);
            Vec::from_iter(columns.map(|(at, own)| (at, self.table_column(own))))
        };
        let old = row(body.event != TriggerEvent::Insert);
        let new = row(body.event != TriggerEvent::Delete);
        let columns = Vec::from_iter(old.iter().chain(&new).map(|(_, own)| own.clone()));
        let mut rows = RuleRows {
            rel: Rel::Values {
                rows: Vec::new(),
                columns,
            },
            tables: self.rule_tables(&table, body.event, [&old, &new], &BTreeMap::new())?,
        };
        if let Some(predicate) = self.rule_condition(body, &rows.tables)? {
            let input = Box::new(rows.rel);
            rows.rel = Rel::Filter { input, predicate };
        }
        let mut statements = vec![self.query_of(rows.rel.clone())];
        for command in &body.commands {
            let with_queries = self.enter_with_of(&command.statement)?;
            let mut bound = self.plain_statement(&command.statement, Some(&rows))?;
            if let Some(source) = bound.source_mut() {
                *source = self.leave_with(with_queries, std::mem::replace(source, Rel::Unit))?;
            }
            statements.push(bound);
        }
        Ok((table, statements))
    }

    fn query_of(&self, rel: Rel) -> BoundStatement {
        let columns = rel.output();
        BoundStatement::Query(BoundQuery {
            rel,
            output: output_of(&columns),
            columns,
            takes_locks: self.locks.takes_any(),
        })
    }

    /// Those of `old` and `new` that the event has. The `computed` columns stand for their expressions.
    pub(super) fn rule_tables(
        &mut self,
        table: &Arc<TableDesc>,
        event: TriggerEvent,
        [old, new]: [&[(usize, Column)]; 2],
        computed: &BTreeMap<ColId, Expr>,
    ) -> Result<Vec<NamedTable>, SqlError> {
        let mut tables = Vec::new();
        for (name, row, lacking) in [
            ("old", old, TriggerEvent::Insert),
            ("new", new, TriggerEvent::Delete),
        ] {
            if event == lacking {
                continue;
            }
            let mut named = scope_entry(table, name, row);
            (named.schema, named.table_oid) = (None, None);
            if name == "new" && !self.rules.is_definition {
                for (position, value) in self.generated_values(table, row)? {
                    let origin = Some((table.oid, column(table, position)?.attnum));
                    let is_it = |own: &&mut NamedColumn| own.origin == origin;
                    if let Some(generated) = named.columns.iter_mut().find(is_it) {
                        generated.expr = value;
                    }
                }
            }
            for column in &mut named.columns {
                every_node_mut(&mut column.expr, &mut |node| {
                    if let Expr::Column(id, _) = node
                        && let Some(value) = computed.get(id)
                    {
                        node.clone_from(value);
                    }
                });
            }
            tables.push(self.with_defined_names(table, named)?);
        }
        Ok(tables)
    }

    /// Whether the text that is being bound is stored, or is the body of a rule that will be.
    fn is_in_stored_text(&self) -> bool {
        self.rules.is_definition || self.text.names().is_some()
    }

    /// In a stored text, gives the row of a written relation the column names of the definition.
    pub(super) fn with_defined_names(
        &mut self,
        relation: &TableDesc,
        mut row: NamedTable,
    ) -> Result<NamedTable, SqlError> {
        if self.is_in_stored_text() {
            let columns = std::mem::take(&mut row.columns);
            self.note_written_columns(&columns);
            let ns = self.relation_namespace(relation, columns, Some(&alias(&row.alias)))?;
            if let Some(own) = ns.tables.into_iter().next() {
                (row.columns, row.whole_row) = (own.columns, own.whole_row);
            }
        }
        Ok(row)
    }

    /// The present name of a column that a statement assigns.
    fn assigned_name(&mut self, relation: &TableDesc, name: &mut Ident) -> Result<(), SqlError> {
        let (written, defined) = (name.clone(), self.defined(relation.oid));
        let mut columns = defined.iter().flat_map(|own| &own.columns);
        if let Some((attnum, _)) = columns.find(|(_, own)| **own == *name.value) {
            let present = self.cx.catalog.column_name((relation.oid, *attnum));
            name.value = present.unwrap_or_default().to_owned();
        }
        let attnum = column(relation, column_position(relation, name)?)?.attnum;
        self.note_field((relation.oid, attnum), &written);
        Ok(())
    }

    /// SET with the present names of its columns.
    pub(super) fn present_assignments<'s>(
        &mut self,
        relation: &TableDesc,
        set: &'s [SetClause],
    ) -> Result<Cow<'s, [SetClause]>, SqlError> {
        let mut set = Cow::Borrowed(set);
        if self.is_in_stored_text() {
            for clause in set.to_mut() {
                let names = match clause {
                    SetClause::One(name, _) => std::slice::from_mut(name),
                    SetClause::Part(name, path, _) => {
                        refuse_fields(path)?;
                        std::slice::from_mut(name)
                    }
                    SetClause::Many(names, _) => names,
                };
                for name in names {
                    self.assigned_name(relation, name)?;
                }
            }
        }
        Ok(set)
    }

    /// The column list of INSERT with the present names.
    pub(super) fn present_targets<'s>(
        &mut self,
        relation: &TableDesc,
        listed: &'s [InsertTarget],
    ) -> Result<Cow<'s, [InsertTarget]>, SqlError> {
        let mut listed = Cow::Borrowed(listed);
        if self.is_in_stored_text() {
            for target in listed.to_mut() {
                refuse_fields(&target.path)?;
                self.assigned_name(relation, &mut target.name)?;
            }
        }
        Ok(listed)
    }

    /// Gives the INSERT of a rule that is being stored the list of its first `width` columns.
    pub(super) fn list_targets(&mut self, insert: &Insert, relation: &TableDesc, width: usize) {
        let name = insert.table.0.iter().filter_map(|part| part.as_ident());
        if let Some(edits) = self.recording.edits()
            && self.rules.is_definition
            && insert.columns.is_empty()
            && width > 0
            && let Some(span) = span_of(name.chain(&insert.alias))
        {
            let names = relation.live_columns().take(width);
            let names = Vec::from_iter(names.map(|(_, own)| identifier(&own.name)));
            let list = format!(" ({})", names.join(", "));
            edits.text.replace(span.end, span.end, list);
        }
    }

    /// The condition of a rule, which also sees the columns of `old` and `new` by their names alone.
    pub(super) fn rule_condition(
        &mut self,
        body: &RuleBody,
        tables: &[NamedTable],
    ) -> Result<Option<Expr>, SqlError> {
        let Some(condition) = &body.condition else {
            return Ok(None);
        };
        let ns = Namespace {
            tables: tables.to_vec(),
            columns: Vec::from_iter(tables.iter().flat_map(|own| own.columns.clone())),
        };
        let (level, condition) = (Level::new(ns, None), self.clauses.open(condition));
        level.clause.set(Clause::Plain("WHERE"));
        let bound = self.expr(condition, &level)?;
        self.coerce_to_bool(bound, "WHERE", position_of(condition))
            .map(Some)
    }

    /// Puts the WITH queries of a write in scope, and returns their number.
    pub(super) fn enter_with_of(&mut self, statement: &Statement) -> Result<usize, SqlError> {
        let with = match statement {
            Statement::Insert(tree) => &self.clauses.open(tree).with,
            Statement::Update(tree) => &self.clauses.open(tree).with,
            Statement::Delete(tree) => &self.clauses.open(tree).with,
            _ => return Ok(0),
        };
        self.enter_with(with.as_ref(), None)
    }

    /// Binds a query or a write without regard to the rules of its target, after [`Self::enter_with_of`].
    pub(super) fn plain_statement(
        &mut self,
        statement: &Statement,
        rows: Option<&RuleRows>,
    ) -> Result<BoundStatement, SqlError> {
        Ok(match statement {
            Statement::Insert(tree) => BoundStatement::Insert(self.insert(tree, rows)?),
            Statement::Update(tree) => BoundStatement::Update(self.update(tree, rows)?),
            Statement::Delete(tree) => BoundStatement::Delete(self.delete(tree, rows)?),
            Statement::Query(query) => {
                let beside = self.offer_rule_rows(query, rows);
                let mut bound = self.top_query(query)?;
                if let Some(rows) = beside {
                    bound.rel = rows.beside(bound.rel, false);
                }
                BoundStatement::Query(bound)
            }
            Statement::Notify(channel, payload) => {
                let text = |own: &String| Expr::Const(Datum::text(&**own), PgType::new(Oid::TEXT));
                let (args, ty) = (vec![text(channel), text(payload)], PgType::new(Oid::VOID));
                let call = self.internal_call("pg_notify", args, ty)?;
                let exprs = vec![(call, self.new_column("pg_notify", ty))];
                let input = Box::new(Rel::Unit);
                self.query_of(Rel::Project { input, exprs })
            }
            _ => return Err(SqlError::internal("not a statement for the binder")),
        })
    }

    /// Has the outermost SELECT of `query` take the rows. Returns them if it has none.
    pub(super) fn offer_rule_rows<'r>(
        &mut self,
        query: &Query,
        rows: Option<&'r RuleRows>,
    ) -> Option<&'r RuleRows> {
        let (rows, select) = (rows?, outermost_select(query));
        self.rules.offered = select.map(|select| (select.id(), rows.clone()));
        select.is_none().then_some(rows)
    }

    /// The FROM of a SELECT, with the rows that are offered to it.
    pub(crate) fn with_rule_rows(
        &mut self,
        select: &Select,
        (rel, mut ns): BoundFromItem,
    ) -> Result<BoundFromItem, SqlError> {
        let Some((_, rows)) = self.rules.offered.take_if(|(own, _)| *own == select.id()) else {
            return Ok((rel, ns));
        };
        ns.add(rows.namespace())?;
        Ok((rows.beside(rel, false), ns))
    }
}
