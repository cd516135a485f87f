//! The binder's inputs, per-statement state and entry points.

use std::collections::BTreeMap;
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

use crate::analysis::size::TreeSize;
use crate::definitions::spelling::Spelling;
use crate::expressions::coerce::{Assignee, Context};
use crate::expressions::composite::UntypedFields;
use crate::expressions::declared::WrittenDomains;
use crate::expressions::domain::BoundDomain;
use crate::queries::cte::CteScope;
use crate::queries::lock::LockState;
use crate::queries::match_marker::MatchMarkers;
use crate::rights::access::OpenRequirements;
use crate::rights::policy::{PolicyScope, PolicyState};
use crate::routines::inlining::InliningState;
use crate::routines::variable::Variables;
use crate::scope::names::{Level, Namespace};
use crate::scope::table_oid::TableOids;
use crate::state::columns::ColumnFacts;
use crate::state::ids::IdAllocator;
use crate::state::parameters::ParameterTypes;
use crate::state::recording::Recording;
use crate::state::text::TextOrigin;
use crate::state::uses::StatementUses;
use crate::syntax::traversal::CarriedColumns;
use crate::tree::{BoundStatement, Column, Derivation, Expr};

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

/// Binds one statement. Its methods are the rules of the language, by subject; its fields keep their own invariants.
pub struct Binder<'a> {
    pub(crate) cx: BindContext<'a>,
    /// Whether constants are folded.
    folds: bool,
    /// For a statement of a function, its variables.
    variables: Option<Arc<Variables>>,

    // What the part that is being bound sees. Each is restored after a nested part.
    pub(crate) text: TextOrigin,
    pub(crate) ctes: CteScope,
    pub(crate) carried: CarriedColumns,
    pub(crate) recording: Recording,
    /// Within the RETURNING of MERGE, the value of `merge_action()`.
    pub(crate) merge_action: Option<Expr>,

    // What accumulates over the statement.
    /// The clauses of the statement, and of the stored SQL that it has expanded.
    pub(crate) clauses: Clauses,
    pub(crate) ids: IdAllocator,
    pub(crate) params: ParameterTypes,
    pub(crate) columns: ColumnFacts,
    pub(crate) written_domains: WrittenDomains,
    pub(crate) table_oids: TableOids,
    pub(crate) match_markers: MatchMarkers,
    pub(crate) untyped_fields: UntypedFields,
    pub(crate) locks: LockState,
    pub(crate) requirements: OpenRequirements,
    pub(crate) policies: PolicyState,
    pub(crate) rules: crate::writes::rules::RuleState,
    pub(crate) inlining: InliningState,
    pub(crate) uses: StatementUses,
    /// The bound constraints of each domain that the statement casts to.
    pub(crate) domains: BTreeMap<Oid, Arc<BoundDomain>>,
    /// Without folding, the expressions that are printed with special syntax.
    pub(crate) spellings: Vec<(Expr, Spelling)>,

    // Limits.
    /// Checks for cancellation periodically during binding.
    pub(crate) steps: InterruptCounter,
    /// Limits the growth of the bound tree through repeated operands (as in BETWEEN) and expanded views.
    pub(crate) size: TreeSize,
}

pontoon_catalog::user_types_by_scope!(Binder<'_>);

impl TypeScope for Binder<'_> {
    fn lookup_role(&self) -> Option<Oid> {
        (!self.text.is_stored()).then(|| self.cx.eval.current_role())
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
            folds: true,
            variables: None,
            params: ParameterTypes::new(cx.params.iter().map(known)),
            text: TextOrigin::default(),
            written_domains: WrittenDomains::default(),
            ctes: CteScope::default(),
            carried: CarriedColumns::default(),
            recording: Recording::default(),
            merge_action: None,
            clauses: Clauses::default(),
            ids: IdAllocator::default(),
            columns: ColumnFacts::default(),
            table_oids: TableOids::default(),
            match_markers: MatchMarkers::default(),
            untyped_fields: UntypedFields::default(),
            locks: LockState::default(),
            requirements: OpenRequirements::default(),
            policies: PolicyState::default(),
            rules: Default::default(),
            inlining: InliningState::default(),
            uses: StatementUses::default(),
            domains: BTreeMap::default(),
            spellings: Vec::default(),
            steps: InterruptCounter::default(),
            size: TreeSize::default(),
        }
    }

    /// The environment that the binder was created in.
    pub fn context(&self) -> &BindContext<'a> {
        &self.cx
    }

    /// What has been used by the SQL bound so far.
    pub fn uses(&self) -> &StatementUses {
        &self.uses
    }

    /// Set if the statement uses a table with row-level security or rules.
    pub fn policy_scope(&self) -> Option<PolicyScope> {
        self.policies.scope()
    }

    /// Makes the variables of a function visible to its statement.
    pub fn set_variables(&mut self, variables: Option<Arc<Variables>>) {
        if variables.as_ref().is_some_and(|all| all.is_in_bound_body) {
            self.text = self.text.body(true);
        }
        self.variables = variables;
    }

    pub(crate) fn variables(&self) -> Option<&Variables> {
        self.variables.as_deref()
    }

    pub(crate) fn folds(&self) -> bool {
        self.folds
    }

    /// Runs `bind` for SQL of another origin.
    pub(crate) fn in_text<T>(
        &mut self,
        origin: TextOrigin,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = std::mem::replace(&mut self.text, origin);
        let bound = bind(self);
        self.text = outer;
        bound
    }

    /// Runs `bind` for SQL that is not part of the text that is being recorded.
    pub(crate) fn unrecorded<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let recording = std::mem::take(&mut self.recording);
        let bound = bind(self);
        self.recording = recording;
        bound
    }

    /// Disables constant folding, for expressions that are stored as text.
    #[must_use]
    pub fn without_folding(mut self) -> Self {
        self.folds = false;
        self
    }

    /// Disables row-level security, rules and the expansion of user-defined functions, for SQL that is only analyzed, or
    /// that runs on behalf of a schema change.
    pub fn waive_policies(&mut self) {
        self.policies.waive();
    }

    /// A binder after [`Self::waive_policies`].
    #[must_use]
    pub(crate) fn without_policies(mut self) -> Self {
        self.waive_policies();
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
        if let Statement::Call(call) = statement {
            return self.procedure_call(call).map(BoundStatement::Query);
        }
        self.inlining.note_write();
        pontoon_base::stack::with_stack(|| {
            let mut bound = self.write_statement(statement)?;
            if self.folds {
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
            if self.folds {
                crate::expressions::fold::rel(&mut bound.rel);
            }
            Ok(bound)
        })
    }

    /// Types of the parameters, after a statement was bound.
    pub fn parameter_types(&self) -> Result<Vec<Oid>, SqlError> {
        self.params.resolved()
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
            for column in columns {
                self.ids.reserve(column);
                self.columns.declare_collation(column);
            }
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

    /// A new column.
    pub(crate) fn new_column(&mut self, name: impl Into<Arc<str>>, ty: PgType) -> Column {
        Column {
            id: self.ids.column(),
            name: name.into(),
            ty,
            collation: Derivation::Default,
        }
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
        let reference = match self.variables {
            Some(_) => None,
            None => self.params.reference(number),
        };
        let reference = reference.ok_or_else(|| {
            let message = format!("there is no parameter {text}");
            SqlError::new(SqlState::UNDEFINED_PARAMETER, message).at(position)
        })?;
        match self
            .cx
            .params
            .get(number - 1)
            .and_then(|own| self.as_domain(*own))
        {
            Some(domain) => {
                self.coerce_to_declared(reference, domain, Context::Assignment, position)
            }
            None => Ok(reference),
        }
    }
}
