//! The binder's inputs, per-statement state and entry points.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::types::type_scope::TypeScope;
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_parse::{Clauses, Statement, Tree};
use pontoon_types::defined::domain::base_of;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Oid, PgType};
use sqlparser::ast;
use sqlparser::tokenizer::Span;

use crate::definitions::view_text::ViewEdits;
use crate::expressions::coerce::{Assignee, Context};
use crate::expressions::extension::MemberUse;
use crate::queries::lock::LockedItems;
use crate::queries::match_marker::MatchMarkers;
use crate::routines::user_function::FunctionCalls;
use crate::scope::names::{Level, Namespace};
use crate::scope::table_oid::TableOids;
use crate::tree::{BoundStatement, ColId, Column, Derivation, Expr, SubqueryId};

/// The names and types of the fields of a record.
pub(crate) type RecordFields = Arc<[(Arc<str>, PgType)]>;

/// Highest number of a parameter.
const PARAMETERS_MAX: usize = 65_535;

/// The environment for resolving names and constants.
#[derive(Clone, Copy)]
pub struct BindContext<'a> {
    /// The catalog that the transaction sees.
    pub catalog: &'a CatalogSnapshot,
    /// Names of schemas searched for unqualified names; pg_catalog is searched first unless it is
    /// named here.
    pub search_path: &'a [String],
    /// Declared types of the parameters; `Oid::INVALID` or `UNKNOWN` is to be inferred.
    pub params: &'a [Oid],
    /// The session's state (time zone, DateStyle), for parsing literals and folding constants.
    pub eval: &'a dyn EvalContext,
    /// Looks up a virtual table (a system table whose rows are computed, like `pg_class`) by schema and name.
    pub virtual_table: fn(&str, &str) -> Option<&'static VirtualTable>,
}

/// Binds one statement.
pub struct Binder<'a> {
    pub cx: BindContext<'a>,
    /// The clauses of the statement, and of the stored SQL that it has expanded.
    pub(crate) clauses: Clauses,
    next_column: u32,
    next_subquery: u32,
    next_cte: u32,
    /// Types of the parameters as far as known.
    pub(crate) params: Vec<Option<Oid>>,
    /// Common table expressions in scope, innermost last.
    pub(crate) ctes: Vec<crate::queries::cte::CteEntry>,
    /// Whether constant folding is enabled.
    pub(crate) fold: bool,
    /// The items of the current FROM whose rows are locked.
    pub(crate) locked: LockedItems,
    /// The statement locks rows somewhere.
    pub(crate) takes_locks: bool,
    /// Id of the most recent FROM clause. The ids tell apart the LATERAL scopes of nested FROM clauses.
    pub(crate) last_from_id: u32,
    /// For CREATE VIEW, the edits that turn the written query into the text that the catalog stores. `None` in
    /// other statements, and within the views that the new view reads.
    pub(crate) view_edits: Option<Box<ViewEdits>>,
    /// Set while the query of a view is bound in order to print it.
    pub(crate) view_layout: Option<Box<crate::definitions::view_layout::ViewLayout>>,
    /// Checks for cancellation periodically during binding.
    pub(crate) steps: InterruptCounter,
    /// The statement has an unfolded call of a long-running function (`Function::is_long`).
    pub has_long_call: Cell<bool>,
    pub inlining: crate::routines::inlining::InliningState,
    /// How many views are being expanded.
    pub(crate) view_depth: usize,
    /// Limits the growth of the bound tree through repeated operands (as in BETWEEN) and expanded views.
    pub(crate) size: crate::analysis::size::TreeSize,
    /// Names and types of the fields of columns that are records.
    pub(crate) records: HashMap<ColId, RecordFields>,
    /// The collations of the columns that do not have the default.
    pub(crate) collations: HashMap<ColId, Derivation>,
    /// The SELECT that is the recursive term of a query with SEARCH or CYCLE, while that is bound.
    pub(crate) carrying_select: Option<pontoon_parse::NodeId>,
    /// The columns that this SELECT outputs in addition to its own.
    pub(crate) carried: Vec<Column>,
    /// The items of row constructors that had no type: each as text, and as it was written.
    pub(crate) untyped_fields: Vec<(Expr, Expr)>,
    /// A `tableoid` column for each scan; only those that the statement references are added to the tree.
    pub(crate) table_oids: TableOids,
    /// Marker columns that show whether an outer join matched a row.
    pub(crate) match_markers: MatchMarkers,
    /// Tables and views referenced, directly or indirectly.
    pub referenced_tables: RefCell<BTreeSet<Oid>>,
    /// The privileges that the statement needs.
    pub(crate) requirements: Vec<crate::rights::access::OpenRequirement>,
    /// Within a view, the role that needs them; `None` for the one that runs the statement.
    pub(crate) view_role: Option<Oid>,
    /// Whether row-level security applies.
    pub applies_policies: bool,
    /// Set if the statement uses a table with row-level security.
    pub policy_scope: Option<crate::rights::policy::PolicyScope>,
    /// The tables whose policies are being bound, innermost last.
    pub(crate) expanded_policies: Vec<Oid>,
    /// The OIDs of the primary key indexes that let a column stay out of GROUP BY. A view depends on them.
    pub(crate) grouped_primary_keys: BTreeSet<Oid>,
    /// The user-defined types of the statement's casts.
    pub named_types: BTreeSet<Oid>,
    /// The bound constraints of each domain that the statement casts to.
    pub(crate) domains: BTreeMap<Oid, Arc<crate::expressions::domain::BoundDomain>>,
    /// The types, functions and operators of extensions that the statement uses.
    pub member_uses: RefCell<Vec<MemberUse>>,
    /// The SQL that is being bound comes from the catalog: a view, a default or the like.
    pub(crate) is_in_stored_sql: bool,
    /// Within a stored query, what its names stand for.
    pub(crate) defined_names: Option<pontoon_catalog::stored_sql::defined_names::DefinedNames>,
    /// The names that stored queries have for the columns of changed relations; `None` for a later column.
    pub(crate) defined_columns: BTreeMap<ColId, Option<Arc<str>>>,
    /// Without folding, the expressions that are printed with special syntax.
    pub(crate) spellings: Vec<(Expr, crate::definitions::spelling::Spelling)>,
    /// The calls of user-defined functions whose bodies are being bound, innermost last.
    pub(crate) calls: Vec<crate::routines::inlining::CallFrame>,
    pub function_calls: FunctionCalls,
    /// For a statement of a function, its variables.
    pub variables: Option<Arc<crate::routines::variable::Variables>>,
    /// The statement writes rows.
    pub(crate) is_in_write: bool,
    /// The string literals of a view's query, with their positions.
    pub(crate) strings: Vec<(Arc<str>, Span)>,
}

pontoon_catalog::user_types_by_scope!(Binder<'_>);

impl TypeScope for Binder<'_> {
    fn lookup_role(&self) -> Option<Oid> {
        (!self.is_in_stored_sql).then(|| self.cx.eval.current_role())
    }

    fn scope(&self) -> (&CatalogSnapshot, &[String]) {
        (self.cx.catalog, self.cx.search_path)
    }
}

impl<'a> Binder<'a> {
    /// A binder for one statement. Other modules get one through [`crate::entry`].
    pub(crate) fn new(cx: &BindContext<'a>) -> Self {
        let known = |oid: &Oid| match *oid {
            Oid::INVALID | Oid::UNKNOWN => None,
            oid => Some(base_of(oid, cx.eval.types()).map_or(oid, |base| base.oid)),
        };
        Self {
            cx: *cx,
            clauses: Clauses::default(),
            next_column: 0,
            next_subquery: 0,
            next_cte: 0,
            requirements: Vec::new(),
            view_role: None,
            applies_policies: true,
            policy_scope: None,
            expanded_policies: Vec::new(),
            grouped_primary_keys: BTreeSet::new(),
            named_types: BTreeSet::new(),
            domains: BTreeMap::new(),
            strings: Vec::new(),
            untyped_fields: Vec::new(),
            carrying_select: None,
            carried: Vec::new(),
            member_uses: RefCell::default(),
            is_in_stored_sql: false,
            defined_names: None,
            defined_columns: BTreeMap::new(),
            spellings: Vec::new(),
            calls: Vec::new(),
            function_calls: FunctionCalls::None,
            variables: None,
            is_in_write: false,
            params: cx.params.iter().map(known).collect(),
            ctes: Vec::new(),
            fold: true,
            locked: LockedItems::default(),
            takes_locks: false,
            last_from_id: 0,
            view_edits: None,
            view_layout: None,
            steps: InterruptCounter::default(),
            has_long_call: Cell::new(false),
            inlining: crate::routines::inlining::InliningState::default(),
            view_depth: 0,
            size: crate::analysis::size::TreeSize::default(),
            records: HashMap::new(),
            collations: HashMap::new(),
            table_oids: TableOids::default(),
            match_markers: MatchMarkers::default(),
            referenced_tables: RefCell::default(),
        }
    }

    /// Disables constant folding, for expressions that are stored as text.
    #[must_use]
    pub fn without_folding(mut self) -> Self {
        self.fold = false;
        self
    }

    /// Disables row-level security and the expansion of user-defined functions, for SQL that is only analyzed, or
    /// that runs on behalf of a schema change.
    #[must_use]
    pub(crate) fn without_policies(mut self) -> Self {
        self.applies_policies = false;
        self
    }

    /// Binds a query or DML statement. Other statements do not go through the binder.
    pub fn statement(&mut self, statement: &Statement) -> Result<BoundStatement, SqlError> {
        if let Statement::Query(query) = statement {
            return self.query(query).map(BoundStatement::Query);
        }
        if let Statement::CursorQuery(query) = statement {
            return self.cursor_query(query).map(BoundStatement::Query);
        }
        if let Statement::Do(body) = statement {
            return self.code_block(body).map(BoundStatement::Query);
        }
        self.is_in_write = true;
        pontoon_base::stack::with_stack(|| {
            let mut bound = self.write_statement(statement)?;
            if self.fold {
                crate::expressions::fold::statement(&mut bound);
            }
            Ok(bound)
        })
    }

    /// Binds the query of CREATE VIEW, CREATE TABLE AS, COPY.
    pub fn query(&mut self, query: &Tree<ast::Query>) -> Result<crate::tree::BoundQuery, SqlError> {
        pontoon_base::stack::with_stack(|| {
            let mut bound = self.top_query(query)?;
            crate::analysis::size::check_depth(&bound.rel)?;
            self.add_reserved_columns(&mut bound.rel);
            if self.fold {
                crate::expressions::fold::rel(&mut bound.rel);
            }
            Ok(bound)
        })
    }

    /// Types of the parameters, after a statement was bound.
    pub fn parameter_types(&self) -> Result<Vec<Oid>, SqlError> {
        self.params
            .iter()
            .enumerate()
            .map(|(i, t)| {
                t.ok_or_else(|| {
                    SqlError::new(
                        SqlState::INDETERMINATE_DATATYPE,
                        format!("could not determine data type of parameter ${}", i + 1),
                    )
                })
            })
            .collect()
    }

    /// Binds an expression without column references (EXECUTE arguments, DEFAULT). `target` is the type to
    /// coerce it to, and the column or parameter that receives it. `clause` names the clause in errors.
    pub fn standalone(
        &mut self,
        e: &ast::Expr,
        target: Option<(PgType, Assignee<'_>)>,
        clause: &'static str,
    ) -> Result<Expr, SqlError> {
        pontoon_base::stack::with_stack(|| {
            let level = Level::new(Namespace::default(), None);
            level.clause.set(crate::scope::names::Clause::Plain(clause));
            let bound = self.expr(e, &level)?;
            let position = crate::position_of(e);
            match target {
                Some((ty, assignee)) => self.coerce_assign(bound, ty, position, assignee),
                None => self.resolve_unknown(bound),
            }
        })
    }

    /// Binds an expression that may name `columns`, also qualified by `table`. `clause` names the clause in
    /// errors such as "aggregate functions are not allowed in ...".
    pub fn over_columns(
        &mut self,
        e: &ast::Expr,
        table: &str,
        columns: &[Column],
        clause: &'static str,
    ) -> Result<Expr, SqlError> {
        let bound = self.untyped_over_columns(e, table, columns, clause)?;
        self.resolve_unknown(bound)
    }

    /// Binds the boolean argument of `keyword`, such as WHERE, over the given columns.
    pub fn condition_over_columns(
        &mut self,
        e: &ast::Expr,
        table: &str,
        columns: &[Column],
        clause: &'static str,
        keyword: &'static str,
    ) -> Result<Expr, SqlError> {
        let bound = self.untyped_over_columns(e, table, columns, clause)?;
        self.coerce_to_bool(bound, keyword, crate::position_of(e))
    }

    /// As [`Self::over_columns`], but a literal stays untyped for the caller to coerce.
    fn untyped_over_columns(
        &mut self,
        e: &ast::Expr,
        table: &str,
        columns: &[Column],
        clause: &'static str,
    ) -> Result<Expr, SqlError> {
        pontoon_base::stack::with_stack(|| {
            let next = columns.iter().map(|c| c.id.0 + 1).max().unwrap_or(0);
            self.next_column = self.next_column.max(next);
            columns
                .iter()
                .for_each(|column| self.declare_collation(column));
            let ns = Namespace::of_columns(table, columns);
            let level = Level::new(ns, None);
            level.clause.set(crate::scope::names::Clause::Plain(clause));
            self.expr(e, &level)
        })
    }

    /// Coerces an expression to boolean, for clauses such as WHERE and CHECK.
    pub(crate) fn coerce_to_bool(
        &mut self,
        e: Expr,
        what: &str,
        position: usize,
    ) -> Result<Expr, SqlError> {
        let from = e.ty().oid;
        if from == Oid::BOOL {
            return Ok(e);
        }
        if !self.can_coerce(from, Oid::BOOL, Context::Assignment) {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "argument of {what} must be type boolean, not type {}",
                    pontoon_types::format_type(PgType::new(from), self)
                ),
            )
            .at(position));
        }
        self.coerce(e, PgType::new(Oid::BOOL), Context::Assignment, position)
    }

    /// Allocates a column id.
    pub(crate) fn new_id(&mut self) -> ColId {
        let id = ColId(self.next_column);
        self.next_column += 1;
        id
    }

    /// A new column.
    pub(crate) fn new_column(&mut self, name: impl Into<Arc<str>>, ty: PgType) -> Column {
        Column {
            id: self.new_id(),
            name: name.into(),
            ty,
            collation: Derivation::Default,
        }
    }

    /// Allocates a CTE id.
    pub(crate) fn new_cte(&mut self) -> u32 {
        self.next_cte += 1;
        self.next_cte - 1
    }

    /// Allocates a subquery id.
    pub(crate) fn new_subquery(&mut self) -> SubqueryId {
        let id = SubqueryId(self.next_subquery);
        self.next_subquery += 1;
        id
    }

    /// Parameter `$n`.
    pub(crate) fn parameter(&mut self, text: &str, position: usize) -> Result<Expr, SqlError> {
        let number: usize = text.trim_start_matches('$').parse().unwrap_or(0);
        if let Some(argument) = self.numbered_argument(number) {
            return argument;
        }
        if let Some((variable, _)) = self.variable_at(position, text) {
            return Ok(variable);
        }
        if number == 0 || number > PARAMETERS_MAX || self.variables.is_some() {
            return Err(SqlError::new(
                SqlState::UNDEFINED_PARAMETER,
                format!("there is no parameter {text}"),
            )
            .at(position));
        }
        if self.params.len() < number {
            self.params.resize(number, None);
        }
        let ty = self
            .params
            .get(number - 1)
            .copied()
            .flatten()
            .unwrap_or(Oid::UNKNOWN);
        Ok(Expr::Param(number - 1, PgType::new(ty)))
    }
}
