//! CREATE, ALTER and DROP of functions and procedures. These statements check their own privileges.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_bind::type_list;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::settings::variables;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_parse::ddl::function::{
    CreateFunction, FunctionChange, FunctionOption, FunctionSignature, RoutineKeyword, no_language,
};
use pontoon_parse::ddl::user_type::AlterType;
use pontoon_parse::statement::Name;
use pontoon_plpgsql::{Environment, Routine};
use pontoon_types::defined::text_search::SearchObject;
use pontoon_types::defined::user_function::{DEFAULT_COST, DEFAULT_ROWS, Language};
use pontoon_types::registry::{FunctionBody, registry};
use pontoon_types::{FunctionDesc, Oid, UserTypes};

use super::function_heading::invalid;
use crate::change::{check_user_schema, creation_target};
use crate::definitions::temporary_function;
use crate::execute::Ddl;
use crate::objects::database::{set_variable, store_variable};

/// The OIDs that every session reuses for its temporary functions. Sequelize creates one for each row that
/// `findOrCreate` inserts, and other OIDs are never used again.
const TEMPORARY_OIDS: std::ops::Range<u32> = 15_500..15_900;

fn positive(name: &str, number: f32) -> Result<f32, SqlError> {
    match number > 0.0 && number.is_finite() {
        true => Ok(number),
        false => Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("{name} must be positive"),
        )),
    }
}

/// proparallel for the value of PARALLEL.
pub(super) fn parallel_letter(mode: &str) -> Result<char, SqlError> {
    let letter = mode
        .chars()
        .next()
        .filter(|_| matches!(mode, "safe" | "restricted" | "unsafe"));
    letter.ok_or_else(|| {
        SqlError::new(
            SqlState::SYNTAX_ERROR,
            "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE",
        )
    })
}

/// The language of a new function, which must have a body.
fn language_of(
    CreateFunction {
        options,
        unquoted_body,
        ..
    }: &CreateFunction,
) -> Result<Language, SqlError> {
    let has_body = options
        .iter()
        .any(|option| matches!(option, FunctionOption::Body(_)));
    let language = options.iter().find_map(|option| match option {
        FunctionOption::Language(name) => Some(name.as_str()),
        _ => None,
    });
    match language
        .or(unquoted_body.as_ref().map(|_| "sql"))
        .ok_or_else(|| invalid("no language specified"))?
    {
        _ if has_body && unquoted_body.is_some() => {
            Err(invalid("duplicate function body specified"))
        }
        "sql" if unquoted_body.is_some() => Ok(Language::Sql),
        "plpgsql" if unquoted_body.is_some() => Err(invalid(
            "inline SQL function body only valid for language SQL",
        )),
        "sql" | "plpgsql" if !has_body => Err(invalid("no function body specified")),
        "sql" => Ok(Language::Sql),
        "plpgsql" => Ok(Language::Plpgsql),
        language @ ("c" | "internal") => Err(SqlError::unsupported(format!(
            "a function in LANGUAGE {language}"
        ))),
        other => Err(no_language(other)),
    }
}

fn refuse_aggregate(function: &FunctionDesc) -> Result<(), SqlError> {
    match function.as_aggregate() {
        Some(_) => Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{}\" is an aggregate function", function.name),
        )),
        None => Ok(()),
    }
}

/// Whether the word before a signature can name a function.
fn is_named_by(keyword: RoutineKeyword, function: &FunctionDesc) -> bool {
    match keyword {
        RoutineKeyword::Routine => true,
        RoutineKeyword::Aggregate => function.as_aggregate().is_some(),
        _ => function.is_procedure == (keyword == RoutineKeyword::Procedure),
    }
}

impl Ddl {
    pub(crate) async fn change_function(
        &mut self,
        change: &FunctionChange,
    ) -> Result<(), SqlError> {
        match change {
            FunctionChange::Create(create) => self.create_function(create).await,
            FunctionChange::CreateComposed(create) => match create.signature.keyword {
                RoutineKeyword::Aggregate => self.create_aggregate(create).await,
                RoutineKeyword::SearchConfiguration => {
                    self.create_search_object(SearchObject::Configuration, create)
                        .await
                }
                RoutineKeyword::SearchDictionary => {
                    self.create_search_object(SearchObject::Dictionary, create)
                        .await
                }
                _ => self.create_operator(create).await,
            },
            FunctionChange::CreateCast(create) => self.create_cast(create).await,
            FunctionChange::CreateEventTrigger(create) => self.create_event_trigger(create).await,
            FunctionChange::SetMode(signature, mode) => self.set_mode(signature, *mode),
            FunctionChange::CreateStatistics(create) => self.create_statistics(create).await,
            FunctionChange::SetTarget(signature, target, if_exists) => {
                self.set_target(signature, *target, *if_exists)
            }
            FunctionChange::AlterMapping(alter) => self.alter_mapping(alter).await,
            FunctionChange::Alter(signature, action) => self.alter_function(signature, action),
            FunctionChange::SetOptions(signature, options) => {
                let mut function = self.owned_function(signature)?;
                refuse_aggregate(&function)?;
                self.set_function_options(&mut function, options)?;
                self.change.put(function).map(drop)
            }
            FunctionChange::Drop {
                signatures,
                if_exists,
                cascade,
            } => {
                let dropped = self.dropped_functions(signatures, *if_exists)?;
                dropped
                    .iter()
                    .try_for_each(|oid| self.check_not_part_of_range(*oid))?;
                self.drop_with_dependents(&dropped, *cascade).await
            }
        }
    }

    /// The types of the input parameters in a signature.
    pub(super) fn input_types(&self, signature: &FunctionSignature) -> Result<Vec<Oid>, SqlError> {
        let inputs = signature
            .parameters
            .iter()
            .flatten()
            .filter(|own| own.mode.is_input());
        inputs.map(|own| self.written_type(&own.ty)).collect()
    }

    /// The function, aggregate, operator or cast that a statement names.
    pub(crate) fn function(
        &self,
        signature: &FunctionSignature,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        match signature.keyword {
            RoutineKeyword::Operator => {
                self.operator(&signature.name, self.input_types(signature)?)
            }
            RoutineKeyword::Cast => self.owned_cast(signature),
            RoutineKeyword::EventTrigger => self.event_trigger(signature),
            RoutineKeyword::Statistics => self.statistics_object(signature),
            RoutineKeyword::SearchConfiguration => {
                self.search_object(SearchObject::Configuration, &signature.name)
            }
            RoutineKeyword::SearchDictionary => {
                self.search_object(SearchObject::Dictionary, &signature.name)
            }
            _ => self.routine(signature),
        }
    }

    fn routine(&self, signature: &FunctionSignature) -> Result<Arc<FunctionDesc>, SqlError> {
        let (schema, name) = names::split(self.catalog(), &signature.name)?;
        self.rights().check_qualifier(&signature.name)?;
        if let Some(schema) = schema
            .as_ref()
            .filter(|schema| self.catalog().schema_named(schema).is_none())
        {
            self.schema(schema)?;
        }
        let types = self.input_types(signature)?;
        let fits = |own: &[Oid]| signature.parameters.is_none() || own == types;
        let mut built_in = registry()
            .functions_named(&name)
            .iter()
            .chain(registry().extension_functions_named(&name));
        if built_in.any(|own| {
            fits(own.args)
                && !own.is_of_later_version()
                && self.finds_built_in(own.oid, schema.as_deref())
        }) {
            return Err(SqlError::unsupported("changing a built-in function"));
        }
        let mut found =
            self.catalog()
                .functions_named(self.search_path(), schema.as_deref(), &name);
        let (keyword, all) = (signature.keyword, found.clone());
        let is_of_kind = |own: &FunctionDesc| is_named_by(keyword, own);
        found.retain(|own| {
            own.is_routine()
                && fits(&own.parameter_types)
                && (signature.parameters.is_some() || is_of_kind(own))
        });
        // Without modes, the types of all parameters name a procedure too.
        let has_only_types = signature
            .parameters
            .as_ref()
            .is_some_and(|all| all.iter().all(|own| !own.is_mode_written));
        if has_only_types && matches!(keyword, RoutineKeyword::Procedure | RoutineKeyword::Routine)
        {
            found.extend(all.into_iter().filter(|own| {
                own.is_procedure
                    && !fits(&own.parameter_types)
                    && fits(&own.with_outputs_as_inputs().parameter_types)
            }));
        }
        let kind = if keyword == RoutineKeyword::Routine {
            "function"
        } else {
            keyword.word()
        };
        let shown = names::parts(&signature.name).join(".");
        let missing = |message: String| Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
        match found.as_slice() {
            [one] if is_of_kind(one) => Ok(Arc::clone(one)),
            [_] if keyword == RoutineKeyword::Aggregate => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!(
                    "function {shown}({}) is not an aggregate",
                    type_list(&types, self)
                ),
            )),
            [_] => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{shown}({}) is not a {kind}", type_list(&types, self)),
            )),
            [] if signature.parameters.is_none() => {
                missing(format!("could not find a {kind} named \"{shown}\""))
            }
            [] => missing(format!(
                "{kind} {shown}({}) does not exist",
                type_list(&types, self)
            )),
            _ => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("{kind} name \"{shown}\" is not unique"),
            )
            .with_hint(format!(
                "Specify the argument list to select the {kind} unambiguously."
            ))),
        }
    }

    /// The function that a statement changes.
    pub(crate) fn owned_function(
        &self,
        signature: &FunctionSignature,
    ) -> Result<FunctionDesc, SqlError> {
        let function = self.function(signature)?;
        if function.as_cast().is_none() {
            self.rights()
                .check_owner(&Securable::Function(Arc::clone(&function)))?;
        }
        Ok(Arc::unwrap_or_clone(function))
    }

    /// The function in the catalog that has the schema, name and parameter types of this one.
    pub(crate) fn namesake(&self, function: &FunctionDesc) -> Option<Arc<FunctionDesc>> {
        let mut overloads = self.catalog().functions_in(function.schema, &function.name);
        overloads
            .find(|own| own.parameter_types == function.parameter_types)
            .cloned()
    }

    /// Fails if a permanent object is made of a temporary one, which other sessions do not see.
    pub(super) fn check_parts_outlive(&self, function: &FunctionDesc) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let mut relations = function
            .required_types()
            .filter_map(|ty| catalog.tables.get(&ty.relation_of_row_type()?));
        let mut components = function
            .components()
            .into_iter()
            .filter_map(|oid| catalog.functions.get(&oid));
        if components.any(|own| own.schema == TEMPORARY)
            || function.schema == TEMPORARY && function.composition.is_some()
        {
            return Err(temporary_function());
        }
        match function.schema != TEMPORARY && relations.any(|own| own.schema == TEMPORARY) {
            true => Err(SqlError::unsupported(
                "the row type of a temporary table in a permanent object",
            )),
            false => Ok(()),
        }
    }

    /// Adds a function, or stores it under a new name or schema.
    pub(crate) fn put_function(
        &mut self,
        function: FunctionDesc,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        self.check_parts_outlive(&function)?;
        self.rights()
            .check_schema(function.schema, Privileges::CREATE)?;
        let name = &function.name;
        if registry()
            .functions_named(name)
            .iter()
            .any(|own| matches!(own.body, FunctionBody::Set { .. }))
        {
            return Err(SqlError::unsupported(
                "overloading a built-in set-returning function",
            ));
        }
        if self
            .namesake(&function)
            .is_some_and(|other| other.oid != function.oid)
        {
            let schema = self
                .catalog()
                .schemas
                .get(&function.schema)
                .map_or("", |schema| &schema.name);
            if let Some(kind) = SearchObject::of(&function) {
                let message = format!(
                    "{} \"{name}\" already exists in schema \"{schema}\"",
                    kind.kind_name()
                );
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            let types = type_list(&function.parameter_types, self);
            let message = format!("function {name}({types}) already exists in schema \"{schema}\"");
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        self.change.put(function)
    }

    fn set_function_options(
        &self,
        function: &mut FunctionDesc,
        options: &[FunctionOption],
    ) -> Result<(), SqlError> {
        for option in options {
            match option {
                FunctionOption::Volatility(_)
                | FunctionOption::Strict(_)
                | FunctionOption::Leakproof(_)
                | FunctionOption::Cost(_)
                | FunctionOption::Rows(_)
                | FunctionOption::Parallel(_)
                    if function.is_procedure =>
                {
                    return Err(invalid("invalid attribute in procedure definition"));
                }
                FunctionOption::SetFromCurrent(name) => {
                    let value = self
                        .runner
                        .shared
                        .show(name)
                        .ok_or_else(|| variables::unrecognized(name))?;
                    store_variable(
                        &mut function.settings,
                        name,
                        Some(value),
                        self.rights().is_superuser(),
                    )?;
                }
                FunctionOption::Body(body) => function.body.clone_from(body),
                FunctionOption::Volatility(letter) => function.volatility = *letter,
                FunctionOption::Strict(is_strict) => function.is_strict = *is_strict,
                FunctionOption::Leakproof(true) if !self.rights().is_superuser() => {
                    return Err(denied("only superuser can define a leakproof function"));
                }
                FunctionOption::Leakproof(is_leakproof) => function.is_leakproof = *is_leakproof,
                FunctionOption::Cost(cost) => function.cost = positive("COST", *cost)?,
                FunctionOption::Rows(rows) if function.returns_set => {
                    function.rows = positive("ROWS", *rows)?
                }
                FunctionOption::Rows(_) => {
                    let message = "ROWS is not applicable when function does not return a set";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                FunctionOption::Definer(is_definer) => function.is_security_definer = *is_definer,
                FunctionOption::Set(variable) => {
                    let variable = variable
                        .as_ref()
                        .map(|(name, values)| (&**name, values.as_deref()));
                    set_variable(
                        &mut function.settings,
                        variable,
                        self.rights().is_superuser(),
                    )?;
                    if let Some((name, _)) = variable {
                        let mut stored = function.settings.iter();
                        let value = stored.find(|(own, _)| own.eq_ignore_ascii_case(name));
                        self.runner
                            .shared
                            .note_assignment(name, value.map(|(_, value)| value.as_str()));
                    }
                }
                FunctionOption::Parallel(mode) => function.parallel = parallel_letter(mode)?,
                FunctionOption::Language(_) => {}
            }
        }
        Ok(())
    }

    /// The descriptor of a new function, without an OID.
    fn defined_function(&self, create: &CreateFunction) -> Result<FunctionDesc, SqlError> {
        let (schema, _, name) =
            creation_target(self.catalog(), self.search_path(), &create.signature.name)?;
        let mut function = FunctionDesc {
            name,
            schema,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Function),
            language: language_of(create)?,
            returns_set: create.returns_set,
            is_procedure: create.signature.keyword == RoutineKeyword::Procedure,
            rows: if create.returns_set {
                DEFAULT_ROWS
            } else {
                0.0
            },
            volatility: 'v',
            parallel: 'u',
            cost: DEFAULT_COST,
            ..FunctionDesc::default()
        };
        self.set_heading(&mut function, create)?;
        if function.is_procedure
            || function
                .types()
                .any(|ty| matches!(ty, Oid::TRIGGER | Oid::REFCURSOR))
        {
            self.require_server_code()?;
        }
        self.set_function_options(&mut function, &create.options)?;
        Ok(function)
    }

    async fn function_oid(&self, schema: Oid) -> Result<Oid, SqlError> {
        let is_free = |oid: &Oid| !self.catalog().functions.contains_key(oid);
        match TEMPORARY_OIDS.map(Oid).find(is_free) {
            Some(oid) if schema == TEMPORARY => Ok(oid),
            _ => self.new_oid().await,
        }
    }

    /// The descriptor of a new aggregate or operator, without an OID, parameters and a result.
    pub(super) fn new_composed(&self, name: &Name) -> Result<FunctionDesc, SqlError> {
        self.require_server_code()?;
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), name)?;
        Ok(FunctionDesc {
            name,
            schema,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Function),
            volatility: 'i',
            parallel: 'u',
            cost: 1.0,
            ..FunctionDesc::default()
        })
    }

    /// Stores a descriptor under a new OID, or with `replace` under that of its namesake.
    pub(super) async fn put_new_function(
        &mut self,
        new: FunctionDesc,
        replace: bool,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let function = match self.namesake(&new) {
            None => FunctionDesc {
                oid: self.function_oid(new.schema).await?,
                ..new
            },
            Some(old) if replace => self.replacement(&old, new)?,
            Some(old) => {
                let message = match old.as_operator() {
                    Some(_) => format!("operator {} already exists", old.name),
                    None => format!(
                        "function \"{}\" already exists with same argument types",
                        old.name
                    ),
                };
                return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
            }
        };
        self.put_function(function)
    }

    async fn create_function(&mut self, create: &CreateFunction) -> Result<(), SqlError> {
        let mut new = self.defined_function(create)?;
        if let Some((body, is_expression)) = &create.unquoted_body {
            new.body.clone_from(body);
            self.bind_body(&mut new, *is_expression)?;
        }
        let has_new_body = self
            .namesake(&new)
            .is_some_and(|old| (&old.body, old.is_strict) != (&new.body, new.is_strict));
        let function = self.put_new_function(new, create.replace).await?;
        self.check_body(&function)?;
        if has_new_body {
            self.rebuild_indexes_that_use(function.oid).await?;
        }
        Ok(())
    }

    /// Follows a change of results, since a write finds the entries of a row by computing them again.
    pub(super) async fn rebuild_indexes_that_use(&mut self, changed: Oid) -> Result<(), SqlError> {
        let indexes = self
            .catalog()
            .users_of(changed)
            .flat_map(|table| &table.indexes);
        let indexes = indexes.filter(|own| own.required_types().any(|oid| oid == changed));
        self.rebuild_indexes(indexes.map(|own| own.oid).collect(), false)
            .await
    }

    fn check_body(&mut self, function: &Arc<FunctionDesc>) -> Result<(), SqlError> {
        let routine = Routine::parse(Arc::clone(function), self.runner.values.plpgsql);
        if self.runner.values.value("check_function_bodies") == Some("off") {
            // A dump turns the check off. A body that can never run is refused all the same.
            return routine
                .err()
                .filter(|error| error.state == SqlState::FEATURE_NOT_SUPPORTED)
                .map_or(Ok(()), Err);
        }
        let (mut runner, catalog) = (self.runner.clone(), self.change.snapshot_so_far());
        if let Some((_, path)) = function
            .settings
            .iter()
            .find(|(name, _)| name == "search_path")
        {
            Arc::make_mut(&mut runner.values).set_search_path(path);
        }
        routine?.check(&Environment::new(runner, catalog, Arc::default()))
    }

    /// The result of OR REPLACE.
    fn replacement(
        &self,
        old: &Arc<FunctionDesc>,
        new: FunctionDesc,
    ) -> Result<FunctionDesc, SqlError> {
        self.rights()
            .check_owner(&Securable::Function(Arc::clone(old)))?;
        let kind = |own: &FunctionDesc| match own.as_aggregate() {
            Some(_) => "an aggregate function".to_owned(),
            None => format!("a {}", own.kind_name()),
        };
        if kind(old) != kind(&new) {
            return Err(
                SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot change routine kind")
                    .with_detail(format!("\"{}\" is {}.", old.name, kind(old))),
            );
        }
        let hint = format!(
            "Use DROP {} {} first.",
            old.kind_name().to_uppercase(),
            old.signature(self)
        );
        if (old.result, old.returns_set) != (new.result, new.returns_set) {
            return Err(invalid("cannot change return type of existing function").with_hint(hint));
        }
        if old.result == Oid::RECORD && old.outputs != new.outputs {
            return Err(invalid("cannot change return type of existing function")
                .with_detail("Row type defined by OUT parameters is different.")
                .with_hint(hint));
        }
        if old.defaults.len() > new.defaults.len() {
            return Err(
                invalid("cannot remove parameter defaults from existing function").with_hint(hint),
            );
        }
        let mut names = old.parameter_names.iter().zip(&new.parameter_names);
        if let Some((name, _)) = names.find(|(old, new)| !old.is_empty() && old != new) {
            return Err(
                invalid(format!("cannot change name of input parameter \"{name}\""))
                    .with_hint(hint),
            );
        }
        Ok(FunctionDesc {
            oid: old.oid,
            owner: old.owner,
            grants: old.grants.clone(),
            comment: old.comment.clone(),
            ..new
        })
    }

    fn alter_function(
        &mut self,
        signature: &FunctionSignature,
        action: &AlterType,
    ) -> Result<(), SqlError> {
        let mut function = self.owned_function(signature)?;
        match action {
            AlterType::Rename(name) => function.name.clone_from(name),
            AlterType::SetSchema(schema) => {
                if function.schema == TEMPORARY || pontoon_parse::is_temporary(schema) {
                    return Err(SqlError::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "cannot move objects into or out of temporary schemas",
                    ));
                }
                function.schema = self.schema(schema)?.oid;
                check_user_schema(function.schema, schema, &function.name)?;
            }
            AlterType::Owner(role) => {
                return self.change_owner(Securable::Function(function.into()), role);
            }
            _ => return Err(SqlError::internal("unexpected ALTER FUNCTION action")),
        }
        match signature.keyword {
            RoutineKeyword::EventTrigger => self.put_event_trigger(function),
            RoutineKeyword::Statistics => self.put_statistics(function),
            _ => self.put_function(function).map(drop),
        }
    }

    fn dropped_functions(
        &mut self,
        signatures: &[FunctionSignature],
        if_exists: bool,
    ) -> Result<BTreeSet<Oid>, SqlError> {
        const MISSING: [SqlState; 3] = [
            SqlState::UNDEFINED_FUNCTION,
            SqlState::UNDEFINED_OBJECT,
            SqlState::INVALID_SCHEMA_NAME,
        ];
        let mut dropped = BTreeSet::new();
        for signature in signatures {
            match self.function(signature) {
                Ok(function) => {
                    if signature.keyword == RoutineKeyword::Function {
                        refuse_aggregate(&function).map_err(|error| {
                            error.with_hint("Use DROP AGGREGATE to drop aggregate functions.")
                        })?;
                    }
                    dropped.insert(function.oid);
                    let (rights, schema) =
                        (self.rights(), self.catalog().schemas.get(&function.schema));
                    if function.as_cast().is_none()
                        && !schema.is_some_and(|schema| rights.has_privileges_of(schema.owner))
                    {
                        rights.check_owner(&Securable::Function(function))?;
                    }
                }
                Err(error) if if_exists && MISSING.contains(&error.state) => {
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(dropped)
    }
}
