//! FROM: tables, views, subqueries, functions and joins.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_parse::TEMPORARY_ALIAS;
use pontoon_parse::ddl::policy::PolicyCommand;
use pontoon_parse::lexer::char_position;
use pontoon_types::{KEEPS_BLANKS_TYPMOD, Oid, PgType};
use sqlparser::ast::{
    Ident, JoinConstraint, JoinOperator, ObjectName, TableAlias, TableFactor, TableWithJoins,
};

use super::lock::TableKey;
use super::table_tree::TableTree;
use crate::context::Binder;
use crate::definitions::index::BoundIndex;
use crate::expressions::coerce::Context;
use crate::position_of;
use crate::rights::access::role_within;
use crate::rights::policy::barrier;
use crate::scope::names::{Clause, Forbidden, Level, NamedColumn, NamedTable, Namespace};
use crate::scope::system_column::RowVersion;
use crate::scope::table_oid::TABLEOID;
use crate::tree::{Column, Expr, JoinKind, Rel};
use crate::writes::write::scope_entry;

/// Maximum nesting depth of views.
pub(crate) const VIEW_DEPTH_MAX: usize = 60;

/// The relation that a name in FROM resolves to.
pub(crate) enum Relation {
    /// A table, a view, or a sequence presented as a view.
    Table(Arc<TableDesc>),
    /// A system table or view, such as `pg_class`, whose rows are computed when it is read.
    Virtual(&'static VirtualTable),
}

/// A bound FROM item and its namespace.
pub(crate) type BoundFromItem = (Rel, Namespace);

/// Splits a name into its schema, if any, and its last part.
pub(crate) fn name_parts(name: &ObjectName) -> Result<(Option<&str>, &Ident), SqlError> {
    let parts: Vec<&Ident> = name.0.iter().filter_map(|p| p.as_ident()).collect();
    match parts.as_slice() {
        [t] => Ok((None, t)),
        [s, t] => Ok((Some(&s.value), t)),
        [_, s, t] => Ok((Some(&s.value), t)),
        _ => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "improper qualified name (too many dotted names)",
        )),
    }
}

/// The scope that a non-LATERAL item sees: skips the levels that expose the earlier items of its own FROM.
fn non_lateral_level<'p, 'q>(level: &'q Level<'p>) -> Option<&'q Level<'p>> {
    let mut current = level;
    let from_id = level.lateral_from_id;
    while from_id.is_some() && current.lateral_from_id == from_id {
        current = current.parent?;
    }
    Some(current)
}

/// The columns that a NATURAL JOIN compares.
fn common_names(left: &Namespace, right: &Namespace) -> Vec<Ident> {
    let is_common = |c: &&NamedColumn| right.columns.iter().any(|r| r.name == c.name);
    left.columns
        .iter()
        .filter(is_common)
        .map(|c| Ident::new(&*c.name))
        .collect()
}

impl Binder<'_> {
    /// The items of FROM, joined.
    pub(crate) fn bind_from(
        &mut self,
        items: &[TableWithJoins],
        parent: Option<&Level<'_>>,
    ) -> Result<BoundFromItem, SqlError> {
        let from_id = self.ids.lateral_scope();
        self.comma_list(from_id, items, parent)
    }

    /// The items of `UPDATE ... FROM` or `DELETE ... USING`, joined. They may not reference `target`.
    pub(crate) fn additional_tables(
        &mut self,
        target: &Namespace,
        items: &[TableWithJoins],
    ) -> Result<BoundFromItem, SqlError> {
        let from_id = self.ids.lateral_scope();
        let mut level = Level::new(target.clone(), None);
        level.lateral_from_id = Some(from_id);
        level.forbidden = Some(Forbidden::Target);
        self.comma_list(from_id, items, Some(&level))
    }

    /// Cross-joins `items`. `from_id` identifies their FROM clause, to tell its LATERAL scopes from outer ones.
    fn comma_list(
        &mut self,
        from_id: u32,
        items: &[TableWithJoins],
        parent: Option<&Level<'_>>,
    ) -> Result<BoundFromItem, SqlError> {
        self.count_chain(items.iter().map(|item| 1 + item.joins.len()).sum())?;
        let mut acc: Option<BoundFromItem> = None;
        for item in items {
            self.steps.steps(items.len())?;
            let (left_rel, left_ns) = match acc.take() {
                Some((r, n)) => (Some(r), n),
                None => (None, Namespace::default()),
            };
            let mut lateral = Level::new(left_ns.clone(), parent);
            lateral.lateral_from_id = Some(from_id);
            lateral.clause.set(Clause::Plain("functions in FROM"));
            let (rel, ns) = self.item_with_joins(item, &lateral)?;
            acc = Some(match left_rel {
                None => (rel, ns),
                Some(left) => {
                    let mut all = left_ns;
                    all.add(ns)?;
                    let rel = Rel::Join {
                        kind: JoinKind::Inner,
                        left: Box::new(left),
                        right: Box::new(rel),
                        on: None,
                        lateral: lateral.used.get(),
                    };
                    (rel, all)
                }
            });
        }
        Ok(acc.unwrap_or((Rel::Unit, Namespace::default())))
    }

    /// Binds one item of the FROM list with its JOIN clauses.
    fn item_with_joins(
        &mut self,
        item: &TableWithJoins,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let TableWithJoins { relation, joins } = item;
        let (mut rel, mut ns) = self.factor(relation, outer)?;
        self.note_item(relation, &mut ns);
        self.record_from_item(relation, &ns);
        for join in joins {
            self.steps.steps(joins.len())?;
            let (kind, constraint) = match &join.join_operator {
                JoinOperator::Inner(c) | JoinOperator::CrossJoin(c) => (JoinKind::Inner, c),
                JoinOperator::LeftOuter(c) => (JoinKind::Left, c),
                JoinOperator::RightOuter(c) => (JoinKind::Right, c),
                JoinOperator::FullOuter(c) => (JoinKind::Full, c),
                _ => return Err(SqlError::unsupported("this kind of join")),
            };
            let mut lateral = Level::new(ns.clone(), Some(outer));
            lateral.lateral_from_id = outer.lateral_from_id;
            let keeps_right = matches!(kind, JoinKind::Right | JoinKind::Full);
            lateral.forbidden = keeps_right.then_some(Forbidden::OuterJoin);
            lateral.clause.set(Clause::Plain("functions in FROM"));
            let (mut right, mut right_ns) = self.factor(&join.relation, &lateral)?;
            self.note_item(&join.relation, &mut right_ns);
            self.record_from_item(&join.relation, &right_ns);
            let used = lateral.used.get();
            self.reserve_match_markers(kind, (&mut rel, &mut ns), (&mut right, &mut right_ns));
            if let (JoinConstraint::Natural, Some(edits)) = (constraint, self.recording.edits()) {
                edits.expand_natural(&join.relation, &common_names(&ns, &right_ns));
            }
            let (on, merged) = self.constraint(constraint, kind, &ns, right_ns, outer)?;
            rel = Rel::Join {
                kind,
                left: Box::new(rel),
                right: Box::new(right),
                on,
                lateral: used,
            };
            ns = merged;
        }
        Ok((rel, ns))
    }

    /// Binds ON, USING or NATURAL; returns the join condition and the namespace of the join.
    fn constraint(
        &mut self,
        constraint: &JoinConstraint,
        kind: JoinKind,
        left: &Namespace,
        right: Namespace,
        outer: &Level<'_>,
    ) -> Result<(Option<Expr>, Namespace), SqlError> {
        match constraint {
            JoinConstraint::None => {
                let mut ns = left.clone();
                ns.add(right)?;
                Ok((None, ns))
            }
            JoinConstraint::On(e) => {
                let mut ns = left.clone();
                ns.add(right)?;
                // ON sees the two sides and enclosing queries, but no earlier item of this FROM.
                let level = Level::new(ns, non_lateral_level(outer));
                level.clause.set(Clause::Plain("JOIN conditions"));
                let bound = self.expr(e, &level)?;
                let on = self.coerce_to_bool(bound, "JOIN/ON", position_of(e))?;
                Ok((Some(on), level.ns))
            }
            JoinConstraint::Natural => self.using(&common_names(left, &right), kind, left, right),
            JoinConstraint::Using(names) | JoinConstraint::UsingAlias(names, _) => {
                let last = |name: &ObjectName| name.0.last()?.as_ident().cloned();
                let columns = Vec::from_iter(names.iter().filter_map(last));
                let (on, mut ns) = self.using(&columns, kind, left, right)?;
                if let JoinConstraint::UsingAlias(_, alias) = constraint {
                    let merged = ns.columns.iter().take(columns.len()).cloned().collect();
                    let tables =
                        aliased_namespace(alias.value.clone(), None, merged, None, false)?.tables;
                    ns.add(Namespace {
                        tables,
                        columns: Vec::new(),
                    })?;
                }
                Ok((on, ns))
            }
        }
    }

    fn using(
        &mut self,
        names: &[Ident],
        kind: JoinKind,
        left: &Namespace,
        right: Namespace,
    ) -> Result<(Option<Expr>, Namespace), SqlError> {
        let find = |ns: &Namespace, name: &Ident, side: &str| -> Result<NamedColumn, SqlError> {
            let at = char_position(name.span.start);
            let mut found = ns.columns.iter().filter(|c| *c.name == name.value);
            match (found.next(), found.next()) {
                (Some(c), None) => Ok(c.clone()),
                (Some(_), Some(_)) => Err(SqlError::new(
                    SqlState::AMBIGUOUS_COLUMN,
                    format!(
                        "common column name \"{}\" appears more than once in {side} table",
                        name.value
                    ),
                )
                .at(at)),
                (None, _) => Err(SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!(
                        "column \"{}\" specified in USING clause does not exist in {side} table",
                        name.value
                    ),
                )
                .at(at)),
            }
        };
        let mut tests = Vec::new();
        let mut merged = Vec::new();
        for (i, name) in names.iter().enumerate() {
            let at = char_position(name.span.start);
            if names.iter().take(i).any(|n| n.value == name.value) {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!(
                        "column name \"{}\" appears more than once in USING clause",
                        name.value
                    ),
                )
                .at(at));
            }
            let l = find(left, name, "left")?;
            let r = find(&right, name, "right")?;
            for side in [&l, &r] {
                side.note_read();
                self.note_implied(&side.expr);
            }
            let (lt, rt) = (l.expr.ty(), r.expr.ty());
            let common = self.common_type(&[lt.oid, rt.oid], "JOIN/USING", at)?;
            let typmod = Self::common_typmod(&[&l.expr, &r.expr], common);
            let common = PgType::with_typmod(common, typmod);
            tests.push(self.compare("=", l.expr.clone(), r.expr.clone(), at)?);
            let target = match common.typmod {
                KEEPS_BLANKS_TYPMOD if kind == JoinKind::Full => common,
                _ => PgType::new(common.oid),
            };
            let le = self.coerce(l.expr, target, Context::Implicit, at)?;
            let re = self.coerce(r.expr, target, Context::Implicit, at)?;
            // In an inner join both sides are equal, so use the one that needs no cast.
            let only_left_needs_cast = rt == common && lt != common;
            let (expr, origin) = match kind {
                JoinKind::Inner if only_left_needs_cast => (re, r.origin),
                JoinKind::Inner | JoinKind::Left => (le, l.origin.filter(|_| lt == common)),
                JoinKind::Right => (re, r.origin.filter(|_| rt == common)),
                JoinKind::Full => (Expr::Coalesce(vec![le, re], common), None),
            };
            let expr = relabelled(expr, common);
            merged.push(NamedColumn {
                name: l.name,
                expr,
                origin,
                watch: None,
            });
        }
        let is_merged = |c: &NamedColumn| names.iter().any(|n| *c.name == n.value);
        let mut columns = merged;
        columns.extend(left.columns.iter().filter(|c| !is_merged(c)).cloned());
        columns.extend(right.columns.iter().filter(|c| !is_merged(c)).cloned());
        let mut ns = left.clone();
        ns.add(right)?;
        ns.columns = columns;
        self.note_join(&ns.tables, names);
        let on = match tests.len() {
            0 => None,
            1 => tests.pop(),
            _ => Some(Expr::And(tests)),
        };
        Ok((on, ns))
    }

    /// Binds one operand of a join: a relation, a subquery, a function or a parenthesized join.
    fn factor(
        &mut self,
        factor: &TableFactor,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        pontoon_base::stack::with_stack(|| match factor {
            TableFactor::Table {
                name,
                alias,
                args: None,
                with_hints,
                version: None,
                with_ordinality: false,
                partitions,
                json_path: None,
                sample: None,
                index_directives,
                inheritance: None,
            } if with_hints.is_empty() && partitions.is_empty() && index_directives.is_empty() => {
                let item = self.named_relation(name, alias.as_ref())?;
                match &self.clauses.sample(name) {
                    Some(sample) => self.sampled(item, sample, outer),
                    None => Ok(item),
                }
            }
            // The parser writes ROWS FROM in this form.
            TableFactor::UNNEST {
                array_exprs,
                with_ordinality,
                alias,
                ..
            } => self.rows_from(array_exprs, *with_ordinality, alias.as_ref(), outer),
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                sample: None,
            } => {
                let parent = if *lateral {
                    Some(outer)
                } else {
                    non_lateral_level(outer)
                };
                let name = alias.as_ref().map_or("", |alias| &alias.name.value);
                let bound = self.item_query(subquery, name, parent)?;
                let columns = bound
                    .columns
                    .iter()
                    .zip(&bound.origins)
                    .map(|(c, origin)| NamedColumn {
                        name: Arc::clone(&c.name),
                        expr: Expr::Column(c.id, c.ty),
                        origin: *origin,
                        watch: None,
                    })
                    .collect();
                let ns = aliased_namespace(String::new(), None, columns, alias.as_ref(), false)?;
                Ok((bound.rel, ns.with_keys(bound.keys)))
            }
            TableFactor::Function {
                lateral: _,
                name,
                args,
                with_ordinality,
                alias,
            } => self.function_item(name, args, *with_ordinality, alias.as_ref(), outer),
            TableFactor::TableFunction { expr, alias }
                if let Some(call) = super::json_table::as_json_table(expr) =>
            {
                self.json_table(call, alias.as_ref(), outer)
            }
            TableFactor::TableFunction { expr, alias } => {
                let bound = self.expr(expr, outer)?;
                let bound = self.resolve_unknown(bound)?;
                let name = crate::syntax::output_name::of(expr);
                self.scalar_item(bound, &name, false, alias.as_ref())
            }
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => {
                let (rel, ns) = self.item_with_joins(table_with_joins, outer)?;
                match alias {
                    None => Ok((rel, ns)),
                    Some(a) => {
                        let keys = ns
                            .tables
                            .into_iter()
                            .flat_map(|t| t.lockable_keys)
                            .collect();
                        let ns =
                            aliased_namespace(String::new(), None, ns.columns, Some(a), false)?;
                        Ok((rel, ns.with_keys(keys)))
                    }
                }
            }
            _ => Err(SqlError::unsupported("this item in FROM")),
        })
    }

    /// The relation of that name on the search path.
    pub(crate) fn relation(&self, name: &ObjectName) -> Result<Relation, SqlError> {
        let (schema, table) = name_parts(name)?;
        let at = char_position(table.span.start);
        let first_at = name
            .0
            .first()
            .and_then(|p| p.as_ident())
            .map_or(at, |i| char_position(i.span.start));
        let catalog = self.cx.catalog;
        if let ([database, _, _], Some(schema)) = (name.0.as_slice(), schema) {
            let database = database.as_ident().map_or("", |ident| &ident.value);
            let checked = catalog.check_own_database([database, schema, &table.value]);
            checked.map_err(|error| error.at(first_at))?;
        }
        let lookup = |schema: &str| -> Option<Result<Relation, SqlError>> {
            if let Some(v) = (self.cx.virtual_table)(schema, &table.value) {
                return Some(Ok(Relation::Virtual(v.as_seen_by(self.cx.eval))));
            }
            let oid = self.relation_oid(schema, &table.value)?;
            if let Some(t) = catalog.tables.get(&oid) {
                if t.is_composite() {
                    let message = format!("\"{}\" is a composite type", t.name);
                    return Some(Err(
                        SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(first_at)
                    ));
                }
                self.uses.add_tables([oid]);
                return Some(Ok(Relation::Table(Arc::clone(t))));
            }
            if let Some(sequence) = catalog.sequences.get(&oid) {
                return Some(Ok(Relation::Table(Arc::new(sequence.as_view()))));
            }
            Some(Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is an index", table.value),
            )
            .at(first_at)))
        };
        let shown = match schema {
            Some(s) => format!("{s}.{}", table.value),
            None => table.value.clone(),
        };
        let missing = || {
            SqlError::new(
                SqlState::UNDEFINED_TABLE,
                format!("relation \"{shown}\" does not exist"),
            )
            .at(first_at)
        };
        if let Some(schema) = schema {
            return lookup(schema).unwrap_or_else(|| Err(missing()));
        }
        if catalog.searches_temporary_first(self.cx.search_path)
            && let Some(found) = lookup(TEMPORARY_ALIAS)
        {
            return found;
        }
        if !self.cx.search_path.iter().any(|s| s == "pg_catalog")
            && let Some(found) = lookup("pg_catalog")
        {
            return found;
        }
        for schema in self.cx.search_path {
            if let Some(found) = lookup(schema) {
                return found;
            }
        }
        Err(missing())
    }

    fn named_relation(
        &mut self,
        name: &ObjectName,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let (schema, table) = name_parts(name)?;
        let at = char_position(table.span.start);
        if schema.is_none()
            && let Some((rel, columns)) = self
                .cte_ref(&table.value, at)?
                .or_else(|| self.transition_table(&table.value))
        {
            return Ok((
                rel,
                aliased_namespace(table.value.clone(), None, columns, alias, false)?,
            ));
        }
        if let Some(schema) = schema.filter(|_| self.policies.are_applied()) {
            pontoon_types::UserTypes::check_qualifier(self, schema)?;
        }
        let relation = self.relation(name)?;
        self.note_lookup(name, &relation);
        if let Relation::Table(t) = &relation
            && self.locks.covers(self.item_name(t, alias))
        {
            self.require_privilege(
                (t.oid, self.text.role()),
                Privileges::UPDATE,
                Some(Vec::new()),
            );
        }

        match relation {
            Relation::Virtual(v) => {
                let columns: Vec<(usize, Column)> = v
                    .columns
                    .iter()
                    .enumerate()
                    .map(|(i, (n, t))| (i, self.new_column(*n, PgType::new(*t))))
                    .collect();
                let named_columns = columns
                    .iter()
                    .map(|(i, c)| NamedColumn {
                        name: Arc::clone(&c.name),
                        expr: Expr::Column(c.id, c.ty),
                        origin: i16::try_from(i + 1).ok().map(|n| (v.oid, n)),
                        watch: None,
                    })
                    .collect();
                let mut ns = aliased_namespace(
                    v.name.to_owned(),
                    Some(v.schema.to_owned()),
                    named_columns,
                    alias,
                    false,
                )?;
                if v.kind == 'r' {
                    self.reserve_table_oid(&mut ns, v.oid, &columns);
                    if let Some(table) = ns.tables.first_mut() {
                        table.row_version = Some(RowVersion::Computed(self.cx.catalog.version));
                    }
                }
                Ok((Rel::Virtual { table: v, columns }, ns))
            }
            Relation::Table(t) if t.kind == RelationKind::View => self.view(&t, alias),
            Relation::Table(t) => self.stored_table(t, self.clauses.is_only(name), alias),
        }
    }

    fn stored_table(
        &mut self,
        t: Arc<TableDesc>,
        only: bool,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let tree = self.tree_below(&t, only)?;
        let (mut rel, columns) = self.scan(&t, tree.clone(), true);
        if let Some(alias) = alias {
            rel.set_alias(&alias.name.value);
        }
        if let Some(guarded) = self.guarded(&t, self.text.role())? {
            let is_locked = self.locks.covers(self.item_name(&t, alias));
            let commands = match is_locked {
                true => &[PolicyCommand::Select, PolicyCommand::Update][..],
                false => &[PolicyCommand::Select],
            };
            self.hide_rows(&mut rel, &guarded, commands, &columns)?;
        }
        let mut named = scope_entry(&t, &t.name, &columns);
        self.require_scan(&t).watch(&mut named.columns);
        let mut ns = self.relation_namespace(&t, named.columns, alias)?;
        if tree.is_none() {
            self.reserve_table_oid(&mut ns, t.oid, &columns);
        }
        if let Some(first) = ns.tables.first_mut() {
            if tree.is_some() {
                first.table_oid = named.table_oid;
            }
            first.lockable_keys = Vec::from_iter(TableKey::within(&t, tree.as_ref(), &columns));
            first.row_version = Some(RowVersion::Read);
            first.table = Some(t);
        }
        Ok((rel, ns))
    }

    /// Makes `tableoid` resolvable for the single table of `ns`. If the statement uses it, it is later added
    /// above the scan, which is identified by the first of its `columns`.
    fn reserve_table_oid(&mut self, ns: &mut Namespace, table: Oid, columns: &[(usize, Column)]) {
        let Some((_, first)) = columns.first() else {
            return;
        };
        let column = self.new_column(TABLEOID, PgType::new(Oid::OID));
        let reserved = self.table_oids.reserve(column, table, first.id);
        if let Some(table) = ns.tables.first_mut() {
            table.table_oid = Some(reserved);
        }
    }

    /// A scan of a table or, with `tree`, of the table and its descendants (partitions or inheriting tables).
    /// Also returns the columns with their positions in the scanned row. `with_hidden` adds the row id of a
    /// table without a primary key, and the columns that only descendants have.
    pub(crate) fn scan(
        &mut self,
        t: &Arc<TableDesc>,
        tree: Option<Arc<TableTree>>,
        with_hidden: bool,
    ) -> (Rel, Vec<(usize, Column)>) {
        let all = t.columns.iter().enumerate();
        let wanted = all.filter(|(_, c)| !c.dropped && (with_hidden || c.attnum != 0));
        let mut columns: Vec<_> = wanted.map(|(i, c)| (i, self.table_column(c))).collect();
        let rel = match tree {
            Some(tree) => {
                self.add_tree_columns(&tree, &mut columns, with_hidden);
                Rel::TreeScan {
                    tree,
                    alias: None,
                    columns: columns.clone(),
                }
            }
            None => Rel::Scan {
                alias: None,
                table: Arc::clone(t),
                columns: columns.clone(),
                indexes: BoundIndex::bind_non_simple(&self.cx, t),
            },
        };
        (rel, columns)
    }

    /// Binds a part of a view's text, which sees nothing of the statement.
    pub(crate) fn in_view<T>(
        &mut self,
        view: &TableDesc,
        bind: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        self.check_view_allowed(view)?;
        self.in_other_text(role_within(view), |binder| {
            binder.in_stored_query(view.view_names.as_ref(), bind)
        })
    }

    /// [`Self::in_other_text`] for a function's body, or a query in a string. Unless it `is_bound`, its names
    /// resolve as those of the statement do, also within a view.
    pub(crate) fn in_body_text<T>(
        &mut self,
        is_bound: bool,
        bind: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        self.in_text(self.text.body(is_bound), |binder| {
            binder.in_other_text(None, bind)
        })
    }

    /// Binds SQL that is not part of the statement's text, and sees none of its WITH queries. `role` needs the
    /// privileges for it; `None` is the one that runs the statement.
    pub(crate) fn in_other_text<T>(
        &mut self,
        role: Option<Oid>,
        bind: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let ctes = std::mem::take(&mut self.ctes);
        let bound = self.in_text(self.text.nested(role), |binder| binder.unrecorded(bind));
        self.ctes = ctes;
        bound.map_err(|mut e| {
            e.0.position = None;
            e
        })
    }

    /// Expands a view to its query.
    fn view(
        &mut self,
        t: &Arc<TableDesc>,
        alias: Option<&TableAlias>,
    ) -> Result<BoundFromItem, SqlError> {
        let Some(text) = &t.view else {
            return Err(SqlError::internal("a view without a query"));
        };
        if self.text.depth() >= VIEW_DEPTH_MAX {
            return Err(pontoon_base::stack::too_deep());
        }
        self.count_view()?;
        let query = self.clauses.open_owned(pontoon_parse::parse_query(text)?);
        let name = &self.item_name(t, alias).to_owned();
        let reads = self.require_scan(t);
        let bound = self.in_view(t, |binder| binder.item_query(&query, name, None))?;
        crate::analysis::size::check_depth(&bound.rel)?;
        let mut columns = Vec::new();
        for ((_, desc), c) in t.live_columns().zip(&bound.columns) {
            columns.push(NamedColumn {
                name: Arc::from(desc.name.as_str()),
                expr: Expr::Column(c.id, c.ty),
                origin: Some((t.oid, desc.attnum)),
                watch: None,
            });
        }
        reads.watch(&mut columns);
        let ns = self.relation_namespace(t, columns, alias)?;
        let rel = match t.is_option_on("security_barrier") {
            true => barrier(bound.rel),
            false => bound.rel,
        };
        Ok((rel, ns.with_keys(bound.keys)))
    }

    /// The columns that `name.*` expands to.
    pub(crate) fn star_columns(
        &self,
        name: &ObjectName,
        level: &Level<'_>,
    ) -> Result<Vec<NamedColumn>, SqlError> {
        let (schema, table) = name_parts(name)?;
        level.star(schema, table).or_else(|error| {
            let fields = self.variable_star(name, error)?.into_iter();
            Ok(fields
                .map(|(name, value)| NamedColumn::computed(name, value))
                .collect())
        })
    }
}

/// Gives the merged column of USING the common type `ty`, which drops a typmod that the two sides do not
/// share. char(n) keeps its typmod, which determines the padding.
fn relabelled(e: Expr, ty: PgType) -> Expr {
    match e {
        Expr::Column(id, own) if own.oid == ty.oid && own.oid != Oid::BPCHAR => {
            Expr::Column(id, ty)
        }
        e => e,
    }
}

/// The namespace of one FROM item, under its alias or else `name`. `scalar` marks a function with one column,
/// where the alias alone means that column and not a row.
pub(crate) fn aliased_namespace(
    name: String,
    schema: Option<String>,
    mut columns: Vec<NamedColumn>,
    alias: Option<&TableAlias>,
    scalar: bool,
) -> Result<Namespace, SqlError> {
    let mut out = NamedTable {
        is_relation: schema.is_some(),
        alias: name,
        schema,
        columns: Vec::new(),
        table: None,
        lockable_keys: Vec::new(),
        is_scalar_function: scalar,
        whole_row: None,
        position: 0,
        table_oid: None,
        row_version: None,
        match_marker: None,
    };
    if let Some(TableAlias {
        explicit: _,
        name,
        columns: names,
        at: _,
    }) = alias
    {
        out.alias.clone_from(&name.value);
        out.schema = None;
        if names.len() > columns.len() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!(
                    "table \"{}\" has {} columns available but {} columns specified",
                    name.value,
                    columns.len(),
                    names.len()
                ),
            )
            .at(char_position(name.span.start)));
        }
        for (c, n) in columns.iter_mut().zip(names) {
            if n.data_type.is_some() {
                return Err(SqlError::unsupported("a column definition list"));
            }
            c.name = Arc::from(n.name.value.as_str());
        }
    }
    out.columns = columns;
    Ok(Namespace::of_table(out))
}
