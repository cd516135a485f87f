//! Rewrites a write by the rules of its target into *products*: statements that run one after the other.
//!
//! As in PostgreSQL, each product computes the rows of the write again, and sees what the earlier ones have written.
//! An INSERT precedes the commands of its rules; an UPDATE or DELETE follows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::rule::RuleDesc;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_parse::{NodeId, Statement, stored_rule};
use pontoon_types::{Datum, Oid};

use super::rule_body::RuleRows;
use super::steps::Step;
use super::view_write::Write;
use crate::analysis::same::same;
use crate::analysis::walk::{any_expr, every_expr_mut, is_volatile};
use crate::context::Binder;
use crate::tree::{BoundStatement, ColId, Column, Expr, Rel, Returning};

/// What the binder knows of rules while it binds a statement.
#[derive(Default)]
pub(crate) struct RuleState {
    /// A body is being bound apart from any write, so its commands stop at the relations that they name.
    pub(crate) is_definition: bool,
    /// The rows that the SELECT with this id adds to its FROM.
    pub(super) offered: Option<(NodeId, RuleRows)>,
    /// The views whose rules have been applied to the write that is being bound, and let it pass.
    passed: Vec<Oid>,
    /// The writes whose rules are being bound.
    expanding: Vec<(Oid, TriggerEvent)>,
}

/// Why a product exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Written,
    Instead,
    Also,
}

pub(super) struct Product {
    /// Its rows are those of the step without a CTE.
    pub(super) steps: Vec<Step>,
    pub(super) command: &'static str,
    pub(super) origin: Origin,
    /// It computes the RETURNING of the written statement.
    pub(super) returns: bool,
}

/// The RETURNING of a write whose place a rule takes.
struct Wanted {
    list: Returning,
    /// The columns that stand in the list for the written row, in the order of the relation.
    row: Vec<Column>,
    /// No column of the relation is dropped, so the entries of a rule's list still have their places.
    is_aligned: bool,
    /// All columns that the write provides to the list.
    provided: BTreeSet<ColId>,
}

/// What becomes of the RETURNING of a statement.
#[derive(Clone, Copy)]
enum Listing<'w> {
    Kept,
    Dropped,
    /// It gives the row for another list.
    Feeds(&'w Wanted),
}

/// A write, as its rules see it.
struct Event {
    table: Arc<TableDesc>,
    write: Write,
    source: Rel,
    old: Vec<(usize, Column)>,
    new: Vec<(usize, Column)>,
    /// The new values that `source` lacks, see [`take_volatile`].
    volatile: BTreeMap<ColId, Expr>,
}

fn refusal(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message.into())
}

/// The error for WITH in a statement that has several products, each of which would compute it.
pub(super) fn with_in_several() -> SqlError {
    refusal("WITH cannot be used in a query that is rewritten by rules into multiple queries")
}

fn ids<'c>(columns: impl IntoIterator<Item = &'c Column>) -> BTreeSet<ColId> {
    columns.into_iter().map(|own| own.id).collect()
}

fn as_rel(exprs: Vec<Expr>) -> Rel {
    Rel::Values {
        rows: vec![exprs],
        columns: Vec::new(),
    }
}

fn uses_any(rel: &Rel, columns: &BTreeSet<ColId>) -> bool {
    any_expr(
        rel,
        &|e| matches!(e, Expr::Column(id, _) if columns.contains(id)),
    )
}

/// The source of UPDATE or DELETE without its target, whose columns are `old`; `None` if a condition reads those.
/// A command that names neither row runs once for each row of the rest.
fn without_target(source: &Rel, old: &BTreeSet<ColId>) -> Option<Rel> {
    Some(match source {
        Rel::Filter { input, predicate } => Rel::Filter {
            input: Box::new(without_target(input, old)?),
            predicate: (!uses_any(&as_rel(vec![predicate.clone()]), old))
                .then(|| predicate.clone())?,
        },
        Rel::Barrier { input } => without_target(input, old)?,
        target if ids(&target.output()).is_subset(old) => Rel::Unit,
        Rel::Project { input, .. } => without_target(input, old)?,
        Rel::Join { left, right, .. } if without_target(left, old).is_some() => Rel::clone(right),
        _ => return None,
    })
}

/// Takes the volatile values of the `new` columns out of the source of a write. As in PostgreSQL, a rule then computes
/// one only where it names the column, so that it draws no default that it does not use.
fn take_volatile(
    source: &mut Rel,
    new: &BTreeSet<ColId>,
    fresh: &mut dyn FnMut() -> ColId,
) -> BTreeMap<ColId, Expr> {
    let is_taken = |value: &Expr, column: &Column| {
        new.contains(&column.id) && is_volatile(value) && !value.has_subquery()
    };
    let mut taken = BTreeMap::new();
    match source {
        Rel::Project { input, exprs } => {
            let values = exprs.extract_if(.., |(value, column)| is_taken(value, column));
            taken.extend(values.map(|(value, column)| (column.id, value)));
            let passed = ids(exprs.iter().map(|(_, own)| own));
            let read = input.output().into_iter();
            let read = read.filter(|own| !taken.is_empty() && !passed.contains(&own.id));
            exprs.extend(read.map(|own| (Expr::Column(own.id, own.ty), own)));
        }
        Rel::Values { rows, columns } => {
            for (at, column) in columns.iter_mut().enumerate() {
                let mut values = rows.iter().filter_map(|row| row.get(at));
                if let Some(first) = values.next().filter(|own| is_taken(own, column))
                    && values.all(|other| same(first, other))
                {
                    // A constant keeps the place, since a row needs a column.
                    let null = Expr::Const(Datum::Null, column.ty);
                    taken.insert(std::mem::replace(&mut column.id, fresh()), first.clone());
                    let places = rows.iter_mut().filter_map(|row| row.get_mut(at));
                    places.for_each(|place| place.clone_from(&null));
                }
            }
        }
        _ => {}
    }
    taken
}

impl Event {
    fn of(statement: &BoundStatement, fresh: &mut dyn FnMut() -> ColId) -> Option<Self> {
        let (table, write, source) = match statement {
            BoundStatement::Insert(own) => (&own.table, Write::Insert, &own.source),
            BoundStatement::Update(own) => (&own.table, Write::Update, &own.source),
            BoundStatement::Delete(own) => (&own.table, Write::Delete, &own.source),
            BoundStatement::Query(_) | BoundStatement::Steps(_) => return None,
        };
        let (old, new) = match statement {
            _ if table.rules.is_empty() => return None,
            BoundStatement::Insert(own) => (Vec::new(), own.columns.clone()),
            BoundStatement::Update(own) => (own.old.clone(), own.new_row()),
            BoundStatement::Delete(own) => (own.old.clone(), Vec::new()),
            BoundStatement::Query(_) | BoundStatement::Steps(_) => return None,
        };
        let mut source = source.clone();
        Some(Self {
            table: Arc::clone(table),
            write,
            volatile: take_volatile(&mut source, &ids(new.iter().map(|(_, own)| own)), fresh),
            source,
            old,
            new,
        })
    }

    /// The source of the write, whose output is `columns`, without the rows for which one of the conditions holds.
    fn source_unless(&self, conditions: Vec<Expr>, columns: Vec<Column>) -> Rel {
        let unless = conditions.into_iter().map(|condition| Expr::IsBool {
            arg: Box::new(condition),
            value: Some(true),
            negated: true,
        });
        let kept = unless.fold(self.source.clone(), |input, predicate| Rel::Filter {
            input: Box::new(input),
            predicate,
        });
        let value = |own: Column| match self.volatile.get(&own.id) {
            Some(value) => (value.clone(), own),
            None => (Expr::Column(own.id, own.ty), own),
        };
        match self.volatile.is_empty() {
            true => kept,
            false => Rel::Project {
                input: Box::new(kept),
                exprs: columns.into_iter().map(value).collect(),
            },
        }
    }
}

impl Wanted {
    fn of(statement: &mut BoundStatement) -> Option<Self> {
        let list = statement.returning_mut()?.clone()?;
        let mut provided = ids(&statement.source()?.0.output());
        let (table, row) = match &*statement {
            BoundStatement::Insert(own) => {
                provided.extend(ids(own
                    .table_oid
                    .iter()
                    .chain(own.row_id.iter().map(|c| &c.1))));
                (&own.table, &own.columns)
            }
            BoundStatement::Update(own) => (&own.table, &own.returning_row),
            BoundStatement::Delete(own) => (&own.table, &own.old),
            BoundStatement::Query(_) | BoundStatement::Steps(_) => return None,
        };
        provided.extend(ids(row.iter().map(|(_, own)| own)));
        let at = |(position, _)| Some(row.iter().find(|(own, _)| *own == position)?.1.clone());
        Some(Self {
            list,
            row: table.live_columns().filter_map(at).collect(),
            is_aligned: table.columns.iter().all(|own| !own.dropped),
            provided,
        })
    }
}

impl Binder<'_> {
    /// The rules that rewrite a write now.
    pub(super) fn active_rules(&mut self, table: &TableDesc, write: Write) -> Vec<Arc<RuleDesc>> {
        if table.rules.is_empty() || self.cx.eval.is_applying() {
            return Vec::new();
        }
        self.depend_on_session();
        Vec::from_iter(
            table
                .rules_on(write.event(), self.cx.eval.is_replica())
                .cloned(),
        )
    }

    /// Whether a write ends at a view, as its trigger or its rules deal with it.
    pub(super) fn stops_at(&mut self, view: &TableDesc, write: Write) -> bool {
        view.has_row_trigger(TriggerTiming::InsteadOf, write.event())
            || self.rules.is_definition
            || !self.rules.passed.contains(&view.oid) && !self.active_rules(view, write).is_empty()
    }

    /// Binds a query or a write of the client. Without rules, that has one product.
    pub(super) fn products(&mut self, statement: &Statement) -> Result<Vec<Product>, SqlError> {
        self.products_of(statement, None, (Origin::Written, Listing::Kept))
    }

    fn products_of(
        &mut self,
        statement: &Statement,
        rows: Option<&RuleRows>,
        role: (Origin, Listing<'_>),
    ) -> Result<Vec<Product>, SqlError> {
        let with_queries = self.enter_with_of(statement)?;
        let mut products = self.rewritten(statement, rows, role, Vec::new())?;
        match products.as_mut_slice() {
            [only] => self.leave_with_for_steps(with_queries, &mut only.steps)?,
            [_, ..] if with_queries > 0 => return Err(with_in_several()),
            _ => self.ctes.discard(with_queries),
        }
        Ok(products)
    }

    /// The products of a statement that goes through the views in `passed`.
    fn rewritten(
        &mut self,
        statement: &Statement,
        rows: Option<&RuleRows>,
        (origin, listing): (Origin, Listing<'_>),
        passed: Vec<Oid>,
    ) -> Result<Vec<Product>, SqlError> {
        self.rules.passed = passed;
        let bound = self.plain_statement(statement, rows);
        let mut passed = std::mem::take(&mut self.rules.passed);
        let mut bound = bound?;
        self.apply_listing(&mut bound, listing)?;
        let event = Event::of(&bound, &mut || self.ids.column());
        let event = event.filter(|_| self.policies.are_applied());
        let Some(event) = event else {
            return Ok(vec![self.product(bound, origin)]);
        };
        let (table, write) = (&event.table, event.write);
        let rules = self.checked_rules(&mut bound, &event)?;
        let wanted = Wanted::of(&mut bound);
        let (mut products, mut unless) = (Vec::new(), Vec::new());
        for rule in &rules {
            unless.extend(self.apply_rule(rule, &event, wanted.as_ref(), &mut products)?);
        }
        if let Some(source) = bound.source_mut().filter(|_| !unless.is_empty()) {
            *source = event.source_unless(unless, source.output());
        }
        if rules.iter().any(|own| own.replaces_write()) {
            return Ok(products);
        }
        let own = if !self.is_view(table)
            || table.has_row_trigger(TriggerTiming::InsteadOf, write.event())
        {
            vec![self.product(bound, origin)]
        } else if rules.iter().any(|own| own.is_instead) {
            return Err(write.refusal(table, "with conditional DO INSTEAD rules"));
        } else {
            passed.push(table.oid);
            self.rewritten(statement, rows, (origin, listing), passed)?
        };
        let at = if write == Write::Insert {
            0
        } else {
            products.len()
        };
        products.splice(at..at, own);
        Ok(products)
    }

    fn product(&mut self, statement: BoundStatement, origin: Origin) -> Product {
        Product {
            command: statement.command(),
            returns: statement.target_table().is_some() && statement.output().is_some(),
            steps: self.plain_steps(statement),
            origin,
        }
    }

    /// The rules of a write. Fails if it has a clause that they cannot serve.
    fn checked_rules(
        &mut self,
        bound: &mut BoundStatement,
        Event { table, write, .. }: &Event,
    ) -> Result<Vec<Arc<RuleDesc>>, SqlError> {
        let rules = self.active_rules(table, *write);
        if matches!(bound, BoundStatement::Insert(own) if own.on_conflict.is_some())
            && !(rules.is_empty() && self.active_rules(table, Write::Update).is_empty())
        {
            return Err(refusal(
                "INSERT with ON CONFLICT clause cannot be used with table that has INSERT or UPDATE rules",
            ));
        }
        if !rules.is_empty() && self.rules.expanding.contains(&(table.oid, write.event())) {
            let message = format!(
                "infinite recursion detected in rules for relation \"{}\"",
                table.name
            );
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let command = bound.command();
        match rules.iter().filter(|own| own.returns).count() {
            _ if bound.output().is_none() => Ok(rules),
            0 if rules.iter().any(|own| own.is_instead) => Err(refusal(format!(
                "cannot perform {command} RETURNING on relation \"{}\"",
                table.name
            ))
            .with_hint(format!(
                "You need an unconditional ON {command} DO INSTEAD rule with a RETURNING clause."
            ))),
            0 | 1 => Ok(rules),
            _ => Err(refusal("cannot have RETURNING lists in multiple rules")),
        }
    }

    /// Appends the products of a rule's commands. Returns the condition under which they replace the write.
    fn apply_rule(
        &mut self,
        rule: &RuleDesc,
        event: &Event,
        wanted: Option<&Wanted>,
        products: &mut Vec<Product>,
    ) -> Result<Option<Expr>, SqlError> {
        self.count_view()?;
        let (table, body) = (&event.table, stored_rule(&rule.body.sql)?);
        let origin = if rule.is_instead {
            Origin::Instead
        } else {
            Origin::Also
        };
        let role = (origin, wanted.map_or(Listing::Dropped, Listing::Feeds));
        let bind = |binder: &mut Self| {
            let tables =
                binder.rule_tables(table, rule.event, [&event.old, &event.new], &event.volatile)?;
            let condition = binder.rule_condition(&body, &tables)?;
            for command in &body.commands {
                let old = ids(event.old.iter().map(|(_, own)| own));
                let is_apart = !command.names_rows && event.write != Write::Insert;
                let rest = is_apart
                    .then(|| without_target(&event.source, &old))
                    .flatten();
                let mut rel = rest.unwrap_or_else(|| event.source.clone());
                if let Some(predicate) = condition.clone() {
                    let input = Box::new(rel);
                    rel = Rel::Filter { input, predicate };
                }
                binder.count_view()?;
                let tables = tables.clone();
                let rows = RuleRows { rel, tables };
                products.extend(binder.products_of(&command.statement, Some(&rows), role)?);
            }
            Ok(condition)
        };
        self.rules.expanding.push((table.oid, rule.event));
        let condition = self.in_other_text(Some(table.owner), |binder| {
            let names = rule.body.names.as_ref();
            pontoon_base::stack::with_stack(|| binder.in_stored_query(names, bind))
        });
        self.rules.expanding.pop();
        Ok(condition?.filter(|_| rule.is_instead))
    }

    fn apply_listing(
        &mut self,
        statement: &mut BoundStatement,
        listing: Listing<'_>,
    ) -> Result<(), SqlError> {
        let wanted = match listing {
            Listing::Kept => return Ok(()),
            Listing::Dropped => None,
            Listing::Feeds(wanted) => Some(wanted),
        };
        let own = statement.returning_mut().and_then(Option::take);
        let Some((own, wanted)) = own.zip(wanted) else {
            return Ok(());
        };
        let mut pairs = wanted.row.iter().zip(&own.exprs);
        if !(wanted.is_aligned && pairs.all(|(column, value)| column.ty.oid == value.ty().oid)) {
            return Err(SqlError::unsupported(
                "RETURNING by a rule of a table whose columns have changed",
            ));
        }
        // The values may use the columns that they replace, so those get other ids first.
        let renamed = BTreeMap::from_iter(
            (wanted.row.iter().zip(own.exprs))
                .map(|(column, value)| (column.id, (self.ids.column(), value))),
        );
        let mut list = as_rel(wanted.list.exprs.clone());
        every_expr_mut(&mut list, &mut |e| {
            if let Expr::Column(id, _) = e
                && let Some((new, _)) = renamed.get(id)
            {
                *id = *new;
            }
        });
        let available = match statement.source() {
            Some((source, _)) if statement.command() != "INSERT" => ids(&source.output()),
            _ => BTreeSet::new(),
        };
        if uses_any(&list, &(&wanted.provided - &available)) {
            return Err(SqlError::unsupported(
                "a column in RETURNING that the rule does not return",
            ));
        }
        let values = BTreeMap::from_iter(renamed.into_values());
        every_expr_mut(&mut list, &mut |e| {
            if let Expr::Column(id, _) = e
                && let Some(value) = values.get(id)
            {
                *e = value.clone();
            }
        });
        if let (Rel::Values { rows, .. }, Some(place)) = (list, statement.returning_mut()) {
            *place = Some(Returning {
                exprs: rows.concat(),
                output: Arc::clone(&wanted.list.output),
            });
        }
        Ok(())
    }
}
