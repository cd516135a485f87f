//! Writes through a view: finds the table below an *updatable* view, and presents that table's rows under the
//! view's names. A view is updatable if it selects from one table or updatable view, row for row.

use std::borrow::Cow;
use std::slice::from_mut;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::relations::view_options::CheckOption;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::parse_query;
use pontoon_parse::statement::SetClause;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{
    Distinct, Expr as Ast, GroupByExpr, Ident, ObjectName, Query, Select, SetExpr, TableAlias,
    TableFactor, Value,
};

use super::write::{column, column_position, is_default, scope_entry};
use crate::context::{BindContext, Binder};
use crate::position_of;
use crate::queries::from::{Relation, VIEW_DEPTH_MAX, aliased_namespace};
use crate::rights::access::{ColumnReads, assigned_names, attnums, role_within};
use crate::rights::policy::{GuardedTable, barrier, with_select_if};
use crate::scope::names::{Clause, Level, NamedColumn, NamedTable};
use crate::tree::{Column, Expr, Rel};

const NOT_FROM_ONE: &str = "that do not select from a single table or view";

/// The command of a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    Insert,
    Update,
    Delete,
}

impl Write {
    /// Its verb, participle and keyword in messages.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Insert => ["insert into", "inserting into", "INSERT"],
            Self::Update => ["update", "updating", "UPDATE"],
            Self::Delete => ["delete from", "deleting from", "DELETE"],
        }
    }

    pub(super) fn event(self) -> TriggerEvent {
        match self {
            Self::Insert => TriggerEvent::Insert,
            Self::Update => TriggerEvent::Update,
            Self::Delete => TriggerEvent::Delete,
        }
    }

    /// The error for a view that is not updatable. `reason` follows the word "Views".
    pub(super) fn refusal(self, view: &TableDesc, reason: &str) -> SqlError {
        let [verb, participle, keyword] = self.words();
        let message = format!("cannot {verb} view \"{}\"", view.name);
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("Views {reason} are not automatically updatable."))
            .with_hint(format!(
                "To enable {participle} the view, provide an INSTEAD OF {keyword} trigger or an \
                 unconditional ON {keyword} DO INSTEAD rule."
            ))
    }
}

/// One SELECT on the way from the view that a statement names down to the table: the query of a view, or a
/// subquery in its FROM.
#[derive(Clone)]
struct Layer {
    view: Arc<TableDesc>,
    select: Box<Select>,
    /// The alias of its FROM item.
    alias: Option<TableAlias>,
    /// Its select list gives the view's columns. Otherwise it is a subquery of the view.
    is_outermost: bool,
}

/// The relation that a write names, and the table that it changes. That is a view if a trigger or a rule
/// deals with the write.
pub(crate) struct Destination {
    pub(crate) table: Arc<TableDesc>,
    /// The table's descendants stay unchanged.
    pub(crate) only: bool,
    write: Write,
    /// Outermost first. Empty if the statement names the table.
    layers: Vec<Layer>,
    /// The position in `table` of each column of the view; `None` for a computed one.
    positions: Vec<Option<usize>>,
    /// The columns of the named relation that the statement reads.
    reads: ColumnReads,
    /// The name of that relation in a stored text.
    defined_name: Option<String>,
}

/// A column of a view that has a default.
pub(crate) struct ViewDefault {
    /// The position in the table of the column that it shows.
    pub(crate) position: usize,
    pub(crate) view: Arc<TableDesc>,
    /// Its position in the view.
    pub(crate) column: usize,
}

/// A row of the table as the statement sees it.
struct SeenRow {
    names: NamedTable,
    /// The WHERE of each layer, outermost first.
    conditions: Vec<Option<Expr>>,
}

impl Destination {
    /// Records that the statement reads the columns of `table` at these positions.
    pub(crate) fn note_key_read(&self, key: &[usize]) {
        for position in key {
            let shown = match self.is_view() {
                true => self
                    .positions
                    .iter()
                    .position(|own| *own == Some(*position)),
                false => Some(*position),
            };
            let column = shown.and_then(|at| self.named().columns.get(at));
            self.reads.note(column.map(|column| column.attnum));
        }
    }

    fn new(table: Arc<TableDesc>, only: bool, write: Write, layers: Vec<Layer>) -> Self {
        Self {
            table,
            only,
            write,
            layers,
            positions: Vec::new(),
            reads: ColumnReads::default(),
            defined_name: None,
        }
    }

    /// The relation that the statement names.
    pub(crate) fn named(&self) -> &TableDesc {
        self.view().unwrap_or(&self.table)
    }

    /// The views and the table below the named view, each with the role that needs the privileges on it.
    fn relations_below(&self) -> impl Iterator<Item = (Oid, Option<Oid>)> {
        let views = self
            .layers
            .iter()
            .filter(|layer| layer.is_outermost)
            .map(|layer| &*layer.view);
        let below = views.clone().skip(1).chain([&*self.table]);
        below
            .zip(views)
            .map(|(below, above)| (below.oid, role_within(above)))
    }

    fn view(&self) -> Option<&TableDesc> {
        self.layers.first().map(|layer| &*layer.view)
    }

    /// The statement's name for the relation.
    pub(crate) fn alias<'a>(&'a self, alias: Option<&'a Ident>) -> &'a str {
        let name = self.defined_name.as_ref().unwrap_or(&self.named().name);
        alias.map_or(name, |a| &a.value)
    }

    /// The names of a view's columns.
    pub(crate) fn view_columns(&self) -> Vec<Ident> {
        let columns = self.view().into_iter().flat_map(|view| &view.columns);
        columns.map(|column| Ident::new(&column.name)).collect()
    }

    /// The table's name for a column that the statement assigns.
    pub(crate) fn column(&self, name: &Ident) -> Result<Ident, SqlError> {
        let Some(view) = self.view() else {
            return Ok(name.clone());
        };
        let Some(Some(position)) = self.positions.get(column_position(view, name)?) else {
            let [verb, ..] = self.write.words();
            let message = format!(
                "cannot {verb} column \"{}\" of view \"{}\"",
                name.value, view.name
            );
            return Err(
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(
                    "View columns that are not columns of their base relation are not updatable.",
                ),
            );
        };
        Ok(Ident {
            value: column(&self.table, *position)?.name.clone(),
            ..name.clone()
        })
    }

    /// SET with the table's column names.
    pub(crate) fn assignments<'s>(
        &self,
        set: &'s [SetClause],
    ) -> Result<Cow<'s, [SetClause]>, SqlError> {
        let mut set = Cow::Borrowed(set);
        if !self.is_view() {
            return Ok(set);
        }
        for clause in set.to_mut() {
            let (names, values) = match clause {
                SetClause::One(name, value) => (from_mut(name), from_mut(value)),
                SetClause::Part(name, ..) => (from_mut(name), &mut [][..]),
                SetClause::Many(names, Ast::Tuple(values)) => {
                    (names.as_mut_slice(), values.as_mut_slice())
                }
                SetClause::Many(names, value) => (names.as_mut_slice(), from_mut(value)),
            };
            // As in PostgreSQL, DEFAULT is that of the view's column, not of the table's.
            for (name, value) in names
                .iter()
                .zip(values)
                .filter(|(_, value)| is_default(value))
            {
                if column(self.named(), column_position(self.named(), name)?)?
                    .default
                    .is_some()
                {
                    return Err(SqlError::unsupported(
                        "SET DEFAULT for a column of a view that has a default",
                    ));
                }
                *value = Ast::value(Value::Null);
            }
            for name in names {
                *name = self.column(name)?;
            }
        }
        Ok(set)
    }

    pub(crate) fn is_view(&self) -> bool {
        !self.layers.is_empty()
    }

    /// The commands whose policies apply. Valid once the whole statement is bound.
    pub(crate) fn policy_commands(&self, command: PolicyCommand) -> Vec<PolicyCommand> {
        with_select_if(!self.reads.is_empty(), command)
    }

    pub(crate) fn has_check_option(&self) -> bool {
        self.layers
            .iter()
            .any(|layer| layer.view.check_option().is_some())
    }
}

/// The SELECT of a query that has a row for each selected row of its FROM, or the reason why it has not.
fn simple_select(query: Query) -> Result<Box<Select>, &'static str> {
    let has_limit = query.limit_clause.is_some() || query.fetch.is_some();
    let select = match *query.body {
        SetExpr::Select(select) => select,
        SetExpr::Query(inner) => simple_select(*inner)?,
        SetExpr::SetOperation { .. } => return Err("containing UNION, INTERSECT, or EXCEPT"),
        _ => return Err(NOT_FROM_ONE),
    };
    let is_grouped =
        !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let obstacles = [
        (
            !matches!(select.distinct, None | Some(Distinct::All)),
            "containing DISTINCT",
        ),
        (is_grouped, "containing GROUP BY"),
        (select.having.is_some(), "containing HAVING"),
        (query.with.is_some(), "containing WITH"),
        (has_limit, "containing LIMIT or OFFSET"),
        (
            !matches!(select.from.as_slice(), [one] if one.joins.is_empty()),
            NOT_FROM_ONE,
        ),
    ];
    match obstacles.into_iter().find(|(is_present, _)| *is_present) {
        Some((_, reason)) => Err(reason),
        None => Ok(select),
    }
}

/// For each column of a view, whether a write can assign it. Fails if the view is not updatable without
/// triggers. With `is_alone`, any view below it counts as updatable.
pub fn updatable_columns(
    cx: &BindContext<'_>,
    view: &Arc<TableDesc>,
    is_alone: bool,
) -> Result<Vec<bool>, SqlError> {
    let to = Binder::new(cx).below_view(Arc::clone(view), Write::Delete, |_, _| is_alone)?;
    Ok(to.positions.iter().map(Option::is_some).collect())
}

impl Binder<'_> {
    /// Resolves the target of a write.
    pub(crate) fn destination(
        &mut self,
        (name, alias): (&ObjectName, Option<&Ident>),
        only: bool,
        write: Write,
    ) -> Result<Destination, SqlError> {
        let relation = self.relation(name)?;
        self.note_lookup(name, &relation);
        self.note_written_relation(name, alias.is_some());
        let mut to = match relation {
            Relation::Table(view) if self.is_view(&view) => match self.stops_at(&view, write) {
                true => Destination::new(view, only, write, Vec::new()),
                false => self.below_view(view, write, |own, below| own.stops_at(below, write))?,
            },
            relation => Destination::new(self.writable(relation)?, only, write, Vec::new()),
        };
        to.defined_name = self.defined(to.named().oid).map(|own| own.name.clone());
        self.require_if_read((to.named().oid, self.text.role()), &to.reads, true);
        for below in to.relations_below() {
            self.require_if_read(below, &to.reads, false);
        }
        match to.view() {
            Some(view) if write != Write::Delete && to.positions.iter().all(Option::is_none) => {
                Err(write.refusal(view, "that have no updatable columns"))
            }
            _ => Ok(to),
        }
    }

    /// Requires the privilege of a write on the named relation or on its `columns`, and on the whole relations
    /// below it.
    pub(crate) fn require_write(
        &mut self,
        to: &Destination,
        privilege: Privileges,
        columns: Option<Vec<i16>>,
    ) {
        self.require_privilege((to.named().oid, self.text.role()), privilege, columns);
        for below in to.relations_below() {
            self.require_privilege(below, privilege, None);
        }
    }

    /// [`Self::guarded`] for the table of a write. Below a view, its owner is subject to the policies.
    pub(crate) fn guarded_destination(
        &mut self,
        to: &Destination,
    ) -> Result<Option<GuardedTable>, SqlError> {
        let role = (to.relations_below().last()).map_or(self.text.role(), |(_, role)| role);
        self.guarded(&to.table, role)
    }

    /// [`Self::require_write`] for the columns that SET assigns.
    pub(crate) fn require_update(&mut self, to: &Destination, set: &[SetClause]) {
        let columns = attnums(to.named(), assigned_names(set));
        self.require_write(to, Privileges::UPDATE, Some(columns));
    }

    /// Whether a relation is a view, and not a sequence presented as one.
    pub(crate) fn is_view(&self, relation: &TableDesc) -> bool {
        relation.kind == RelationKind::View
            && !self.cx.catalog.sequences.contains_key(&relation.oid)
    }

    /// Follows a view, and the views below it, down to the table that a write changes. Fails if one of them is
    /// not updatable.
    fn below_view(
        &mut self,
        mut view: Arc<TableDesc>,
        write: Write,
        is_target: impl Fn(&mut Self, &TableDesc) -> bool,
    ) -> Result<Destination, SqlError> {
        let (mut layers, mut subquery) = (Vec::new(), None);
        let (table, only) = loop {
            if layers.len() > VIEW_DEPTH_MAX {
                return Err(pontoon_base::stack::too_deep());
            }
            let is_outermost = subquery.is_none();
            let query: Box<Query> = match subquery.take() {
                Some(query) => query,
                None => self
                    .clauses
                    .open_owned(parse_query(view.view.as_deref().unwrap_or_default())?),
            };
            let mut select =
                simple_select(*query).map_err(|reason| write.refusal(&view, reason))?;
            let item = select.from.pop().map(|item| item.relation);
            let layer = |alias| Layer {
                view: Arc::clone(&view),
                select,
                alias,
                is_outermost,
            };
            match item {
                // `pg_get_viewdef` renames columns in this form, and a restored view stays updatable.
                Some(TableFactor::Derived {
                    subquery: inner,
                    alias: Some(alias),
                    ..
                }) if !alias.columns.is_empty() => {
                    layers.push(layer(Some(alias)));
                    subquery = Some(inner);
                }
                Some(TableFactor::Table { name, alias, .. }) => {
                    layers.push(layer(alias));
                    let names = view.view_names.as_ref();
                    match self.in_stored_query(names, |binder| binder.relation(&name))? {
                        _ if self.clauses.sample(&name).is_some() => {
                            return Err(write.refusal(&view, "containing TABLESAMPLE"));
                        }
                        Relation::Table(below)
                            if self.is_view(&below) && is_target(self, &below) =>
                        {
                            break (below, true);
                        }
                        Relation::Table(below) if self.is_view(&below) => view = below,
                        relation => match self.writable(relation) {
                            Ok(table) => break (table, self.clauses.is_only(&name)),
                            Err(_) => return Err(write.refusal(&view, NOT_FROM_ONE)),
                        },
                    }
                }
                _ => return Err(write.refusal(&view, NOT_FROM_ONE)),
            }
        };
        self.with_positions(Destination::new(table, only, write, layers))
    }

    /// The columns of views whose defaults come before those of the table, outermost first.
    pub(crate) fn view_defaults(&mut self, to: &Destination) -> Result<Vec<ViewDefault>, SqlError> {
        let mut all = Vec::new();
        for (
            at,
            Layer {
                view, is_outermost, ..
            },
        ) in to.layers.iter().enumerate()
        {
            if !is_outermost || view.columns.iter().all(|own| own.default.is_none()) {
                continue;
            }
            let layers = to.layers.iter().skip(at).cloned().collect();
            let inner = self.with_positions(Destination::new(
                Arc::clone(&to.table),
                to.only,
                to.write,
                layers,
            ))?;
            for (column, (own, position)) in view.columns.iter().zip(inner.positions).enumerate() {
                let position = position.filter(|_| own.default.is_some());
                all.extend(position.map(|position| ViewDefault {
                    position,
                    view: Arc::clone(view),
                    column,
                }));
            }
        }
        Ok(all)
    }

    fn with_positions(&mut self, mut to: Destination) -> Result<Destination, SqlError> {
        let (_, row) = self.scan(&to.table, None, false);
        let position = |shown: &NamedColumn| match shown.expr {
            Expr::Column(id, _) => row
                .iter()
                .find(|(_, column)| column.id == id)
                .map(|(at, _)| *at),
            _ => None,
        };
        to.positions = self
            .seen_row(&to, &row)?
            .names
            .columns
            .iter()
            .map(position)
            .collect();
        Ok(to)
    }

    fn seen_row(&mut self, to: &Destination, row: &[(usize, Column)]) -> Result<SeenRow, SqlError> {
        let mut names = scope_entry(&to.table, &to.table.name, row);
        let mut conditions = Vec::with_capacity(to.layers.len());
        let mut below = Some(&to.table);
        for layer in to.layers.iter().rev() {
            let (columns, alias) = (names.columns, layer.alias.as_ref());
            let mut ns = self.in_view(&layer.view, |binder| match below {
                Some(relation) => binder.relation_namespace(relation, columns, alias),
                None => aliased_namespace(String::new(), None, columns, alias, false),
            })?;
            below = layer.is_outermost.then_some(&layer.view);
            for table in &mut ns.tables {
                table.table_oid = names.table_oid.take();
            }
            let level = Level::new(ns, None);
            let (columns, condition) =
                self.in_view(&layer.view, |binder| binder.layer(layer, &level, to.write))?;
            conditions.insert(0, condition);
            names = NamedTable {
                columns,
                table_oid: None,
                ..scope_entry(&layer.view, &layer.view.name, &[])
            };
        }
        Ok(SeenRow { names, conditions })
    }

    /// Binds the select list and the WHERE of a layer.
    fn layer(
        &mut self,
        layer: &Layer,
        level: &Level<'_>,
        write: Write,
    ) -> Result<(Vec<NamedColumn>, Option<Expr>), SqlError> {
        let Layer { view, select, .. } = layer;
        if !select.named_window.is_empty() {
            return Err(write.refusal(view, "that return window functions"));
        }
        let items = self.targets(&select.projection, level, true)?;
        let calls = level.collected.take();
        let obstacles = [
            (
                calls.aggregates.is_empty(),
                "that return aggregate functions",
            ),
            (calls.windows.is_empty(), "that return window functions"),
            (
                calls.set_calls.is_empty(),
                "that return set-returning functions",
            ),
        ];
        if let Some((_, reason)) = obstacles.iter().find(|(is_absent, _)| !is_absent) {
            return Err(write.refusal(view, reason));
        }
        let mut columns = Vec::from_iter(items.into_iter().map(|item| NamedColumn {
            name: item.name,
            expr: item.expr,
            origin: None,
            watch: None,
        }));
        if layer.is_outermost {
            columns.truncate(view.columns.len());
            for (column, own) in columns.iter_mut().zip(&view.columns) {
                (column.name, column.origin) =
                    (own.name.as_str().into(), Some((view.oid, own.attnum)));
            }
        }
        level.clause.set(Clause::Plain("WHERE"));
        let condition = select.selection.as_ref().map(|condition| {
            let bound = self.expr(condition, level)?;
            self.coerce_to_bool(bound, "WHERE", position_of(condition))
        });
        Ok((columns, condition.transpose()?))
    }

    /// The scope entry for a row of the table, with the columns of the relation that the statement names.
    pub(crate) fn scope_of(
        &mut self,
        to: &Destination,
        alias: &str,
        row: &[(usize, Column)],
    ) -> Result<NamedTable, SqlError> {
        let mut names = match to.is_view() {
            true => self.seen_row(to, row)?.names,
            false => scope_entry(&to.table, alias, row),
        };
        to.reads.watch(&mut names.columns);
        let names = NamedTable {
            schema: names.schema.filter(|_| names.alias == alias),
            alias: alias.to_owned(),
            ..names
        };
        self.with_defined_names(to.named(), names)
    }

    /// The rows of `rel` that the view shows.
    pub(crate) fn shown_rows(
        &mut self,
        to: &Destination,
        mut rel: Rel,
        row: &[(usize, Column)],
    ) -> Result<Rel, SqlError> {
        if !to.is_view() {
            return Ok(rel);
        }
        let conditions = self.seen_row(to, row)?.conditions;
        for (layer, condition) in to.layers.iter().zip(conditions).rev() {
            if let Some(predicate) = condition {
                let input = Box::new(rel);
                rel = Rel::Filter { input, predicate };
            }
            if layer.view.is_option_on("security_barrier") {
                rel = barrier(rel);
            }
        }
        Ok(rel)
    }

    /// The tests that raise an error if a view hides the row that DO UPDATE has found, whose columns are `row`.
    pub(crate) fn visibility_tests(
        &mut self,
        to: &Destination,
        row: &[(usize, Column)],
    ) -> Result<Vec<Expr>, SqlError> {
        let (mut tests, ty) = (Vec::new(), PgType::new(Oid::BOOL));
        if to.layers.is_empty() {
            return Ok(tests);
        }
        let conditions = self.seen_row(to, row)?.conditions;
        for (layer, condition) in to.layers.iter().zip(conditions).rev() {
            let Some(condition) = condition else { continue };
            let view = Expr::Const(
                Datum::text(layer.view.name.as_str()),
                PgType::new(Oid::TEXT),
            );
            let fail = self.internal_call("pontoon_hidden_conflict", vec![view], ty)?;
            tests.push(Expr::Case {
                whens: vec![(condition, Expr::Const(Datum::Bool(true), ty))],
                otherwise: Some(Box::new(fail)),
                ty,
            });
        }
        Ok(tests)
    }

    /// The tests that raise an error if a new row, whose columns are `row`, violates a CHECK OPTION.
    pub(crate) fn check_options(
        &mut self,
        to: &Destination,
        row: &[(usize, Column)],
    ) -> Result<Vec<Expr>, SqlError> {
        let mut tests = Vec::new();
        if !to.has_check_option() {
            return Ok(tests);
        }
        let (mut checks, mut cascades) = (Vec::new(), false);
        for (layer, condition) in to.layers.iter().zip(self.seen_row(to, row)?.conditions) {
            let option = layer.view.check_option();
            cascades |= option == Some(CheckOption::Cascaded);
            if cascades || option.is_some() {
                checks.extend(condition.map(|condition| (&layer.view.name, condition)));
            }
        }
        let is_shown = |position: &usize| {
            to.table
                .columns
                .get(*position)
                .is_some_and(|c| c.attnum != 0)
        };
        let values = row.iter().filter(|(position, _)| is_shown(position));
        let values = Vec::from_iter(values.map(|(_, column)| Expr::Column(column.id, column.ty)));
        let ty = PgType::new(Oid::BOOL);
        for (view, condition) in checks.into_iter().rev() {
            let view = Expr::Const(Datum::text(view.as_str()), PgType::new(Oid::TEXT));
            let fail = self.internal_call(
                "pontoon_check_option",
                vec![view, Expr::Row(values.clone(), None)],
                ty,
            )?;
            tests.push(Expr::Case {
                whens: vec![(condition, Expr::Const(Datum::Bool(true), ty))],
                otherwise: Some(Box::new(fail)),
                ty,
            });
        }
        Ok(tests)
    }
}
