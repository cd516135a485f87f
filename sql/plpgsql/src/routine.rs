//! [`Routine`]: a parsed body with its bound statements, and the check of a new function's body.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::stack::with_ample_stack;
use pontoon_bind::definitions::meaning::stored_statement;
use pontoon_bind::is_polymorphic;
use pontoon_bind::routines::variable::{DeclaredType, VariableType, Variables};
use pontoon_bind::tree::Expr;
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_parse::plpgsql::settings::{BodySettings, ExtraCheck};
use pontoon_parse::plpgsql::tree::{Embedded, Program, StepKind, TypeOfVariable};
use pontoon_parse::plpgsql::{Heading, parse_plpgsql, parse_sql};
use pontoon_parse::statement::StatementClass;
use pontoon_types::defined::user_function::{CallSignature, Language, TriggerCall};
use pontoon_types::{Datum, FunctionDesc, Oid};

use super::frame::Frame;
use super::host::{Environment, Host};
use super::result::ResultType;
use crate::simple::SimpleExpression;

/// The number of parsed bodies at which a session forgets them.
const ROUTINES_MAX: usize = 1_000;

/// The OID and the typmod of a source and a target.
type CastTypes = [(Oid, i32); 2];

/// The functions that a session has called.
#[derive(Default)]
pub struct Routines {
    /// By function, and by trigger or collation, since statements are bound to a trigger's table or for a collation.
    parsed: Mutex<BTreeMap<(Oid, Oid), Arc<Routine>>>,
    /// The assignment casts between built-in types, of the parameter `$1`.
    pub(super) casts: Mutex<BTreeMap<CastTypes, Arc<Expr>>>,
}

impl Routines {
    pub fn of(
        &self,
        function: &Arc<FunctionDesc>,
        trigger: Option<&TriggerCall<'_>>,
        collation: Option<Oid>,
        settings: BodySettings,
    ) -> Result<Arc<Routine>, SqlError> {
        let (mut all, id) = (
            self.parsed.lock(),
            (
                function.oid,
                trigger
                    .map(|own| own.trigger)
                    .or(collation)
                    .unwrap_or(Oid::INVALID),
            ),
        );
        let tables = Vec::from_iter(trigger.iter().flat_map(|own| {
            own.tables
                .iter()
                .map(|(name, _)| ((*name).to_owned(), own.row_type))
        }));
        if let Some(known) = all.get(&id).filter(|known| {
            Arc::ptr_eq(&known.function, function)
                && known.tables == tables
                && known.settings == settings
        }) {
            return Ok(Arc::clone(known));
        }
        if all.len() == ROUTINES_MAX {
            all.clear();
        }
        let parsed = Arc::new(Routine {
            collation,
            tables,
            ..Routine::parse(Arc::clone(function), settings)?
        });
        all.insert(id, Arc::clone(&parsed));
        Ok(parsed)
    }
}

pub struct Routine {
    pub function: Arc<FunctionDesc>,
    pub(super) program: Program,
    /// Those of the session that has parsed it.
    settings: BodySettings,
    /// By the id of the statement.
    bindings: Mutex<Vec<Option<Arc<EmbeddedBinding>>>>,
    pub(super) simple: Mutex<Vec<Option<Arc<SimpleExpression>>>>,
    /// The name and the row type of each transition table.
    tables: Vec<(String, Oid)>,
    /// That of the arguments; `None` for the default.
    collation: Option<Oid>,
}

impl Routine {
    pub fn parse(function: Arc<FunctionDesc>, settings: BodySettings) -> Result<Self, SqlError> {
        let heading = Heading {
            name: &function.name,
            parameters: function.variables().map(|own| own.name).collect(),
            has_outputs: !function.outputs.is_empty(),
            returns_set: function.returns_set,
            is_trigger: function.result == Oid::TRIGGER,
            is_event_trigger: function.result == Oid::EVENT_TRIGGER,
            is_procedure: function.is_procedure,
            settings: function
                .settings
                .iter()
                .fold(settings, |all, (name, value)| {
                    all.with(name, value).unwrap_or(all)
                }),
            returns_void: matches!(function.result, Oid::VOID | Oid::EVENT_TRIGGER),
        };
        let program = match function.language {
            Language::Sql => parse_sql(&function.body, &heading)?,
            Language::Plpgsql => parse_plpgsql(&function.body, &heading)?,
        };
        Ok(Self {
            bindings: Mutex::new(vec![None; program.embedded_count]),
            simple: Mutex::new(vec![None; program.embedded_count]),
            tables: Vec::new(),
            collation: None,
            function,
            settings,
            program,
        })
    }

    /// Runs the body. The result has one value, or one for each row of a set.
    pub fn call(
        &self,
        signature: &CallSignature,
        arguments: &[Datum],
        host: &mut dyn Host,
    ) -> Result<Vec<Datum>, SqlError> {
        with_ample_stack(|| Frame::new(self, signature, arguments, host)?.run())
    }

    /// Runs the body of a trigger function.
    pub fn call_trigger(
        &self,
        call: &TriggerCall<'_>,
        host: &mut dyn Host,
    ) -> Result<Datum, SqlError> {
        let signature = CallSignature {
            result: match self.function.result {
                Oid::EVENT_TRIGGER => Oid::VOID,
                _ => Oid::RECORD,
            },
            ..CallSignature::default()
        };
        with_ample_stack(|| {
            Ok(Frame::new(self, &signature, &[], host)?
                .of_trigger(call)
                .run()?
                .pop()
                .unwrap_or_default())
        })
    }

    pub(super) fn variables(&self, sql: &Embedded, types: Vec<VariableType>) -> Variables {
        Variables {
            references: Arc::clone(&sql.references),
            types,
            conflict: self.program.settings.conflict,
            tables: self.tables.clone(),
            constants: None,
            is_in_bound_body: self.function.bound_body.is_some(),
            collation: (self.collation).filter(|_| self.function.bound_body.is_none()),
        }
    }

    /// The binding of one of its statements for variables of these types.
    pub(super) fn binding<'t>(
        &self,
        sql: &Embedded,
        types: impl Iterator<Item = &'t VariableType> + Clone,
    ) -> Result<Arc<EmbeddedBinding>, SqlError> {
        let mut all = self.bindings.lock();
        let known = all
            .get_mut(sql.id)
            .ok_or_else(|| SqlError::internal("a statement of another function"))?;
        known.take_if(|known| !known.variables.types.iter().eq(types.clone()));
        let new = || {
            Arc::new(EmbeddedBinding::new(
                self.variables(sql, types.cloned().collect()),
            ))
        };
        Ok(Arc::clone(known.get_or_insert_with(new)))
    }

    /// Reports the finding of a check as an error or a warning, if the check is on.
    pub(super) fn report(
        &self,
        check: ExtraCheck,
        env: &Environment,
        finding: impl FnOnce() -> SqlError,
    ) -> Result<(), SqlError> {
        match self.program.settings.severity(check) {
            None => {}
            Some(Severity::Error) => return Err(finding()),
            Some(severity) => {
                let mut warning = finding();
                warning.0.severity = severity;
                env.runner.shared.raise(warning);
            }
        }
        Ok(())
    }

    /// Checks what PostgreSQL does for a new function: the types of variables, and the statements of a body in SQL.
    pub fn check(&self, env: &Environment) -> Result<(), SqlError> {
        let function = &self.function;
        for name in &self.program.shadowing {
            self.report(ExtraCheck::ShadowedVariables, env, || {
                SqlError::new(
                    SqlState::DUPLICATE_ALIAS,
                    format!("variable \"{name}\" shadows a previously defined variable"),
                )
            })?;
        }
        for variable in &self.program.variables {
            if let Some(TypeOfVariable::Written(ty)) = &variable.ty {
                env.bind_context()
                    .bind(|binder| binder.declared_type(ty))
                    .map_err(|error| error.within(&function.body))?;
            }
        }
        if function.language == Language::Plpgsql
            || function
                .parameter_types
                .iter()
                .any(|ty| is_polymorphic(*ty))
        {
            return Ok(());
        }
        self.check_statements(env)
            .map_err(|error| error.called_from(format!("SQL function \"{}\"", function.name)))
    }

    /// The variables of a statement of a body in SQL, with their declared types.
    fn declared_variables(&self, sql: &Embedded, env: &Environment) -> Arc<Variables> {
        let types = sql
            .slots
            .iter()
            .filter_map(|slot| self.function.parameter_types.get(*slot));
        let types = types
            .map(|ty| DeclaredType::of(*ty, env.eval.types()))
            .map(|own| VariableType {
                ty: own.base,
                domain: own.domain,
                collation: None,
                field_collations: None,
                fields: None,
            });
        Arc::new(self.variables(sql, types.collect()))
    }

    /// The text of a body in SQL with its names resolved, and the relations and columns that it uses.
    pub fn stored_body(
        &self,
        env: &Environment,
    ) -> Result<(String, BTreeMap<Oid, BTreeSet<i16>>), SqlError> {
        let (mut texts, mut uses) = (Vec::new(), BTreeMap::new());
        for step in &self.program.steps {
            let (StepKind::Perform(sql) | StepKind::FinalStatement(sql)) = &step.kind else {
                continue;
            };
            if sql.parsed.statement.class() != StatementClass::Bindable {
                return Err(SqlError::unsupported(
                    "a utility statement in a function body that is not a string",
                ));
            }
            let statement = (&sql.parsed, self.declared_variables(sql, env));
            let text = stored_statement(&env.bind_context(), statement, &mut uses);
            texts.push(text.map_err(|error| error.within(&sql.parsed.text))?);
        }
        Ok((texts.join(";\n "), uses))
    }

    fn check_statements(&self, env: &Environment) -> Result<(), SqlError> {
        let (function, mut columns) = (&self.function, None);
        for step in &self.program.steps {
            columns = None;
            if let StepKind::Perform(sql) | StepKind::FinalStatement(sql) = &step.kind
                && sql.parsed.statement.class() == StatementClass::Bindable
            {
                let variables = self.declared_variables(sql, env);
                let output = env
                    .bind_context()
                    .output_of(&sql.parsed.statement, Some(variables));
                columns = output.map_err(|error| error.within(&sql.parsed.text))?;
            }
        }
        let outputs = Vec::from_iter(function.outputs.iter().map(|(_, ty)| *ty));
        match function.result {
            Oid::VOID => Ok(()),
            result => ResultType::new(function, result, &outputs, env)
                .check_final(columns.as_deref(), env)
                .map(drop),
        }
    }
}
