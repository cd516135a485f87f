//! Name resolution: the tables and columns visible at each query level.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::lexer::char_position;
use pontoon_types::Oid;
use sqlparser::ast::{Ident, NamedWindowDefinition};

use super::suggestion::suggest_column;
use super::system_column::{RowVersion, is_system};
use super::table_oid::{TABLEOID, TableOid};
use crate::queries::lock::TableKey;
use crate::queries::match_marker::MatchMarker;
use crate::rights::access::ColumnWatch;
use crate::tree::{AggCall, Callee, ColId, Column, Expr, WindowCall};

/// A column visible in a scope.
#[derive(Clone, Debug)]
pub(crate) struct NamedColumn {
    pub(crate) name: Arc<str>,
    /// Usually a column reference; the merged column of a USING join may be a cast or a COALESCE.
    pub(crate) expr: Expr,
    /// The source table column: table OID and attnum.
    pub(crate) origin: Option<(Oid, i16)>,
    /// Set for a column of a stored relation, whose reads need a privilege.
    pub(crate) watch: Option<ColumnWatch>,
}

/// A table of FROM, by its alias.
#[derive(Clone, Debug)]
pub(crate) struct NamedTable {
    pub(crate) alias: String,
    /// Schema, for references `schema.table.column`; none with an alias.
    pub(crate) schema: Option<String>,
    pub(crate) columns: Vec<NamedColumn>,
    /// The current columns of a relation under their own names, if `columns` differ from them.
    pub(crate) whole_row: Option<Vec<NamedColumn>>,
    /// Its key in [`NameUses::items`](crate::definitions::name_uses::NameUses::items); 0 if names are not recorded.
    pub(crate) position: usize,
    /// The descriptor, if the item is a stored table.
    pub(crate) table: Option<Arc<TableDesc>>,
    /// For row locks and system columns: the keys of the stored table, or of those within a subquery, view or
    /// join.
    pub(crate) lockable_keys: Vec<TableKey>,
    /// A function of one scalar column: the alias alone means that column.
    pub(crate) is_scalar_function: bool,
    /// It names a table, a view or a catalog, and so has a row type.
    pub(crate) is_relation: bool,
    /// The `tableoid` column of a stored table or catalog table; a view has none.
    pub(crate) table_oid: Option<TableOid>,
    /// Set if the item has the other system columns.
    pub(crate) row_version: Option<RowVersion>,
    /// On the nullable side of an outer join: the marker column that is NULL in unmatched rows.
    pub(crate) match_marker: Option<MatchMarker>,
}

impl NamedTable {
    /// The columns of its whole row.
    pub(crate) fn row(&self) -> &[NamedColumn] {
        self.whole_row.as_ref().unwrap_or(&self.columns)
    }
}

/// The tables and columns that FROM makes visible.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespace {
    pub(crate) tables: Vec<NamedTable>,
    /// The columns visible to `*` and to unqualified names.
    pub(crate) columns: Vec<NamedColumn>,
}

impl Namespace {
    /// Sets the row lock keys of the namespace's single table.
    pub(crate) fn with_keys(mut self, keys: Vec<TableKey>) -> Self {
        if let Some(table) = self.tables.first_mut() {
            table.lockable_keys = keys;
        }
        self
    }

    pub(crate) fn of_table(table: NamedTable) -> Self {
        Self {
            columns: table.columns.clone(),
            tables: vec![table],
        }
    }

    pub(crate) fn of_columns(alias: &str, columns: &[Column]) -> Self {
        let columns = columns
            .iter()
            .map(|c| NamedColumn {
                name: Arc::clone(&c.name),
                expr: Expr::Column(c.id, c.ty),
                origin: None,
                watch: None,
            })
            .collect();
        Self::of_table(NamedTable {
            alias: alias.to_owned(),
            schema: None,
            columns,
            table: None,
            lockable_keys: Vec::new(),
            is_scalar_function: false,
            is_relation: false,
            whole_row: None,
            position: 0,
            table_oid: None,
            row_version: None,
            match_marker: None,
        })
    }

    /// Merges the namespace of another FROM item; rejects duplicate aliases.
    pub(crate) fn add(&mut self, other: Self) -> Result<(), SqlError> {
        for t in &other.tables {
            if self.tables.iter().any(|o| {
                !t.alias.is_empty()
                    && o.alias == t.alias
                    && (o.schema.is_none() || t.schema.is_none() || o.schema == t.schema)
            }) {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_ALIAS,
                    format!("table name \"{}\" specified more than once", t.alias),
                ));
            }
        }
        self.tables.extend(other.tables);
        self.columns.extend(other.columns);
        Ok(())
    }
}

/// The clause being bound, which determines the kinds of calls allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Clause {
    /// Select list, ORDER BY, DISTINCT ON: aggregates, window and set-returning functions.
    Target,
    /// HAVING, with the clause name: aggregates only.
    Grouped(&'static str),
    /// Within the arguments of an aggregate.
    Aggregate,
    /// Within a window definition or the arguments of a window function: aggregates only.
    Window,
    /// Any other clause, with its name for errors: no aggregates, window or set-returning functions.
    Plain(&'static str),
}

/// The aggregate, window and set-returning calls collected at one query level, each with the column for its
/// result. In the bound expression, a reference to that column replaces the call.
#[derive(Default)]
pub(crate) struct CollectedCalls {
    pub(crate) aggregates: Vec<(AggCall, Column)>,
    pub(crate) windows: Vec<(WindowCall, Column)>,
    /// Set-returning functions, with their arguments.
    pub(crate) set_calls: Vec<(Callee, Vec<Expr>, Column)>,
    /// GROUPING(...) calls: their arguments, their column and their position in the text.
    pub(crate) groupings: Vec<(Vec<Expr>, Column, usize)>,
}

impl CollectedCalls {
    /// Whether one of the columns is the result of an aggregate or of GROUPING.
    pub(crate) fn has_aggregate_among(&self, columns: &[ColId]) -> bool {
        let aggregates = self.aggregates.iter().map(|(_, column)| column);
        let groupings = self.groupings.iter().map(|(_, column, _)| column);
        aggregates.chain(groupings).any(|c| columns.contains(&c.id))
    }
}

/// Why a LATERAL item may not reference the visible tables of a level.
#[derive(Clone, Copy)]
pub(crate) enum Forbidden {
    /// They are the left side of a RIGHT or FULL join.
    OuterJoin,
    /// They are the target of an UPDATE or DELETE.
    Target,
}

/// The scope of one query or subquery: its visible names, and the calls collected while it is bound.
pub(crate) struct Level<'p> {
    pub(crate) ns: Namespace,
    /// The enclosing level, in which outer references resolve.
    pub(crate) parent: Option<&'p Level<'p>>,
    pub(crate) clause: Cell<Clause>,
    pub(crate) collected: RefCell<CollectedCalls>,
    pub(crate) windows: &'p [NamedWindowDefinition],
    /// The columns of this level's FROM, as opposed to outer references.
    own_columns: BTreeSet<ColId>,
    /// Column references in binding order: id, name, position in the statement. The error for an ungrouped
    /// column points at the first reference to it.
    pub(crate) column_references: RefCell<Vec<(ColId, String, usize)>>,
    /// The first error in a window definition; PostgreSQL checks these after all other clauses.
    pub(crate) window_error: RefCell<Option<SqlError>>,
    /// Whether a column was resolved here. On a level for LATERAL items, that makes the join lateral.
    pub(crate) used: Cell<bool>,
    /// Id of the FROM clause, if this level only exposes names to its LATERAL items and is not a real query
    /// level.
    pub(crate) lateral_from_id: Option<u32>,
    /// Set if a LATERAL item sees the tables of this level, but a reference to them is an error.
    pub(crate) forbidden: Option<Forbidden>,
}

impl<'p> Level<'p> {
    pub(crate) fn new(ns: Namespace, parent: Option<&'p Level<'p>>) -> Self {
        let mut own_columns = BTreeSet::new();
        for c in ns
            .columns
            .iter()
            .chain(ns.tables.iter().flat_map(NamedTable::row))
        {
            own_columns.extend(c.expr.columns());
        }
        for t in ns.tables.iter().filter_map(|t| t.table_oid.as_ref()) {
            own_columns.extend(t.column.expr.columns());
        }
        for t in &ns.tables {
            let keys = t.lockable_keys.iter().flat_map(|key| &key.columns);
            own_columns.extend(keys.map(|column| column.id));
            if let Some(RowVersion::Upserted(existed)) = &t.row_version {
                own_columns.insert(existed.id);
            }
        }
        own_columns.extend(
            ns.tables
                .iter()
                .filter_map(|t| Some(t.match_marker.as_ref()?.id())),
        );
        Self {
            ns,
            parent,
            clause: Cell::new(Clause::Target),
            collected: RefCell::default(),
            windows: &[],
            own_columns,
            column_references: RefCell::default(),
            window_error: RefCell::default(),
            used: Cell::new(false),
            lateral_from_id: None,
            forbidden: None,
        }
    }

    /// Whether this level's FROM produces the column.
    pub(crate) fn owns(&self, id: ColId) -> bool {
        self.own_columns.contains(&id)
    }

    /// The tables of this level and of the enclosing ones, innermost first.
    pub(crate) fn visible_tables(&self) -> impl Iterator<Item = &NamedTable> {
        std::iter::successors(Some(self), |level| level.parent).flat_map(|level| &level.ns.tables)
    }

    /// Whether the alias of `table`, qualified by `schema`, means that table at this level.
    pub(crate) fn resolves_to(&self, schema: Option<&str>, table: &NamedTable) -> bool {
        let found = self.star_table(schema, &Ident::new(&table.alias));
        found.is_ok_and(|(_, found)| std::ptr::eq(found, table))
    }

    /// The innermost level that produces one of the columns, or else this one. An aggregate or GROUPING over
    /// these columns belongs to that level.
    pub(crate) fn owning_level(&self, columns: &[ColId]) -> &Level<'_> {
        let mut levels = std::iter::successors(Some(self), |level| level.parent);
        let owner = levels.find(|level| {
            columns.iter().any(|id| level.owns(*id))
                || level.collected.borrow().has_aggregate_among(columns)
        });
        owner.unwrap_or(self)
    }

    /// Runs `f` with `clause` as the current clause.
    pub(crate) fn within<T>(&self, clause: Clause, f: impl FnOnce() -> T) -> T {
        let before = self.clause.replace(clause);
        let out = f();
        self.clause.set(before);
        out
    }

    /// `42P10` where the tables of this level may not be used.
    fn check_allowed(&self, alias: &str) -> Result<(), SqlError> {
        let Some(forbidden) = self.forbidden else {
            return Ok(());
        };
        let error = SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!("invalid reference to FROM-clause entry for table \"{alias}\""),
        );
        Err(match forbidden {
            Forbidden::OuterJoin => error
                .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference."),
            Forbidden::Target => error.with_hint(format!(
                "There is an entry for table \"{alias}\", but it cannot be referenced from this part \
                 of the query."
            )),
        })
    }

    fn find(&self, name: &str, position: usize) -> Result<Option<Expr>, SqlError> {
        let mut found: Option<&NamedColumn> = None;
        for c in &self.ns.columns {
            if &*c.name == name {
                if found.is_some() {
                    return Err(ambiguous(name, position));
                }
                found = Some(c);
            }
        }
        match found {
            Some(c) => Ok(Some(self.use_column(c, position))),
            None if name == TABLEOID => self.table_oid(position),
            None if is_system(name) => {
                let mut tables = self.ns.tables.iter().filter(|t| t.has_system_columns());
                match (tables.next(), tables.next()) {
                    (Some(one), None) => self.system_column(one, name, position).map(Some),
                    (Some(_), Some(_)) => Err(ambiguous(name, position)),
                    (None, _) => Ok(None),
                }
            }
            None => Ok(None),
        }
    }

    fn system_column(&self, t: &NamedTable, name: &str, position: usize) -> Result<Expr, SqlError> {
        let mut column = t.system_column(name).map_err(|e| e.at(position))?;
        column.watch = t
            .columns
            .iter()
            .find_map(|c| c.watch.as_ref())
            .map(ColumnWatch::of_system_columns);
        Ok(self.use_column(&column, position))
    }

    fn table_oid(&self, position: usize) -> Result<Option<Expr>, SqlError> {
        let mut oids = self.ns.tables.iter().filter_map(|t| t.table_oid.as_ref());
        match (oids.next(), oids.next()) {
            (Some(one), None) => {
                one.mark_used();
                Ok(Some(self.use_column(&one.column, position)))
            }
            (Some(_), Some(_)) => Err(ambiguous(TABLEOID, position)),
            (None, _) => Ok(None),
        }
    }

    fn use_column(&self, c: &NamedColumn, position: usize) -> Expr {
        self.used.set(true);
        c.note_read();
        for id in c.expr.columns() {
            self.column_references
                .borrow_mut()
                .push((id, c.name.to_string(), position));
        }
        c.expr.clone()
    }

    fn table(&self, schema: Option<&str>, alias: &str) -> Result<Option<&NamedTable>, SqlError> {
        let mut found = None;
        for t in &self.ns.tables {
            if t.alias == alias && (schema.is_none() || t.schema.as_deref() == schema) {
                if found.is_some() {
                    return Err(SqlError::new(
                        SqlState::AMBIGUOUS_ALIAS,
                        format!("table reference \"{alias}\" is ambiguous"),
                    ));
                }
                self.check_allowed(alias)?;
                found = Some(t);
            }
        }
        Ok(found)
    }

    /// Resolves an unqualified column name in this level or an enclosing one.
    pub(crate) fn column(&self, ident: &Ident) -> Result<Expr, SqlError> {
        let position = char_position(ident.span.start);
        let mut level = Some(self);
        while let Some(l) = level {
            if let Some(e) = l.find(&ident.value, position)? {
                let alias = match l.ns.tables.as_slice() {
                    [only] => &only.alias,
                    _ => "unnamed_join",
                };
                l.check_allowed(alias).map_err(|e| e.at(position))?;
                return Ok(e);
            }
            level = l.parent;
        }
        // A table's alias: the whole row.
        let mut level = Some(self);
        while let Some(l) = level {
            if let Some(t) = l.table(None, &ident.value).map_err(|e| e.at(position))? {
                return Ok(l.whole_row(t, position));
            }
            level = l.parent;
        }
        Err(self.missing(None, &ident.value, position))
    }

    fn whole_row(&self, t: &NamedTable, position: usize) -> Expr {
        if let (true, [one]) = (t.is_scalar_function, t.columns.as_slice()) {
            return self.use_column(one, position);
        }
        let names = t.row().iter().map(|c| Arc::clone(&c.name)).collect();
        let items = t
            .row()
            .iter()
            .map(|c| self.use_column(c, position))
            .collect();
        let row = Expr::Row(items, Some(names));
        match &t.match_marker {
            Some(match_marker) => match_marker.guard(row),
            None => row,
        }
    }

    /// A column by a qualified name.
    pub(crate) fn qualified(&self, parts: &[Ident]) -> Result<Expr, SqlError> {
        let (schema, table, column) = match parts {
            [t, c] => (None, t, c),
            [s, t, c] => (Some(s.value.as_str()), t, c),
            [_, s, t, c] => (Some(s.value.as_str()), t, c),
            _ => {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "improper qualified name (too many dotted names)",
                ));
            }
        };
        let position = parts.first().map_or(0, |i| char_position(i.span.start));
        let mut level = Some(self);
        while let Some(l) = level {
            if let Some(t) = l.table(schema, &table.value).map_err(|e| e.at(position))? {
                let mut found = t.columns.iter().filter(|c| *c.name == column.value);
                return match (found.next(), found.next()) {
                    (Some(c), None) => Ok(l.use_column(c, position)),
                    (Some(_), Some(_)) => Err(ambiguous(&column.value, position)),
                    (None, _) if is_system(&column.value) && t.has_system_columns() => {
                        l.system_column(t, &column.value, position)
                    }
                    (None, _) => match &t.table_oid {
                        Some(oid) if column.value == TABLEOID => {
                            oid.mark_used();
                            Ok(l.use_column(&oid.column, position))
                        }
                        _ => Err(self.missing(Some(&table.value), &column.value, position)),
                    },
                };
            }
            level = l.parent;
        }
        Err(self.no_table(&table.value, position))
    }

    /// `42P01` for an unknown qualifier. If FROM has that table under an alias, the hint names the alias.
    fn no_table(&self, name: &str, position: usize) -> SqlError {
        let mut level = Some(self);
        while let Some(l) = level {
            let hidden = |t: &&NamedTable| t.table.as_ref().is_some_and(|d| d.name == name);
            if let Some(t) = l.ns.tables.iter().find(hidden) {
                return SqlError::new(
                    SqlState::UNDEFINED_TABLE,
                    format!("invalid reference to FROM-clause entry for table \"{name}\""),
                )
                .with_hint(format!(
                    "Perhaps you meant to reference the table alias \"{}\".",
                    t.alias
                ))
                .at(position);
            }
            level = l.parent;
        }
        SqlError::new(
            SqlState::UNDEFINED_TABLE,
            format!("missing FROM-clause entry for table \"{name}\""),
        )
        .at(position)
    }

    /// The columns that `alias.*` expands to.
    pub(crate) fn star(
        &self,
        schema: Option<&str>,
        alias: &Ident,
    ) -> Result<Vec<NamedColumn>, SqlError> {
        let (level, table) = self.star_table(schema, alias)?;
        for column in &table.columns {
            let _ = level.use_column(column, char_position(alias.span.start));
        }
        Ok(table.columns.clone())
    }

    /// `alias.*` as one value, which is NULL where an outer join has found no row.
    pub(crate) fn star_row(&self, schema: Option<&str>, alias: &Ident) -> Result<Expr, SqlError> {
        let (level, table) = self.star_table(schema, alias)?;
        Ok(level.whole_row(table, char_position(alias.span.start)))
    }

    /// The table of that name, and its level.
    pub(crate) fn star_table(
        &self,
        schema: Option<&str>,
        alias: &Ident,
    ) -> Result<(&Level<'_>, &NamedTable), SqlError> {
        let position = char_position(alias.span.start);
        let mut level = Some(self);
        while let Some(l) = level {
            if let Some(t) = l.table(schema, &alias.value).map_err(|e| e.at(position))? {
                return Ok((l, t));
            }
            level = l.parent;
        }
        Err(self.no_table(&alias.value, position))
    }

    fn missing(&self, table: Option<&str>, name: &str, position: usize) -> SqlError {
        let message = match table {
            Some(t) => format!("column {t}.{name} does not exist"),
            None => format!("column \"{name}\" does not exist"),
        };
        let e = SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(position);
        match suggest_column(self.visible_tables(), table, name) {
            Some(hint) => e.with_hint(hint),
            None => e,
        }
    }
}

fn ambiguous(name: &str, position: usize) -> SqlError {
    SqlError::new(
        SqlState::AMBIGUOUS_COLUMN,
        format!("column reference \"{name}\" is ambiguous"),
    )
    .at(position)
}

impl NamedColumn {
    /// A column that no table has.
    pub(crate) fn computed(name: Arc<str>, expr: Expr) -> Self {
        Self {
            name,
            expr,
            origin: None,
            watch: None,
        }
    }
}
