//! CREATE, ALTER and DROP FUNCTION. These statements check their own privileges.

use std::collections::BTreeSet;
use std::sync::Arc;

use sqlparser::ast::DataType;

use super::change::{check_user_schema, creation_target};
use super::execute::Ddl;
use crate::bind::user_function::{check_body, parse_body};
use crate::bind::{resolve_with_domain, type_list};
use crate::catalog::names;
use crate::catalog::rights::denied;
use crate::catalog::securable::Securable;
use crate::catalog::temporary::TEMPORARY;
use crate::error::{SqlError, SqlState};
use crate::parse::function::{CreateFunction, FunctionChange, FunctionOption, FunctionSignature};
use crate::parse::user_type::AlterType;
use crate::types::acl::{AclClass, Privileges};
use crate::types::registry::{FunctionBody, registry};
use crate::types::user_function::DEFAULT_COST;
use crate::types::{FunctionDesc, Oid, PgType, UserTypes, format_type};

/// The most parameters of a function, as in PostgreSQL.
const PARAMETERS_MAX: usize = 100;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message.into())
}

/// Fails unless the options have a body in SQL.
fn check_language(options: &[FunctionOption]) -> Result<(), SqlError> {
    let language = options.iter().find_map(|option| match option {
        FunctionOption::Language(name) => Some(name.as_str()),
        _ => None,
    });
    match language.ok_or_else(|| invalid("no language specified"))? {
        "sql"
            if options
                .iter()
                .any(|option| matches!(option, FunctionOption::Body(_))) =>
        {
            Ok(())
        }
        "sql" => Err(invalid("no function body specified")),
        language @ ("plpgsql" | "c" | "internal") => Err(SqlError::unsupported(format!(
            "a function in LANGUAGE {language}"
        ))),
        other => Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("language \"{other}\" does not exist"),
        )),
    }
}

impl Ddl {
    pub(super) async fn change_function(
        &mut self,
        change: &FunctionChange,
    ) -> Result<(), SqlError> {
        match change {
            FunctionChange::Create(create) => self.create_function(create).await,
            FunctionChange::Alter(signature, action) => self.alter_function(signature, action),
            FunctionChange::SetOptions(signature, options) => {
                let mut function = self.owned_function(signature)?;
                self.set_function_options(&mut function, options)?;
                self.change.put(function).map(drop)
            }
            FunctionChange::Drop {
                signatures,
                if_exists,
                cascade,
            } => {
                let dropped = self.dropped_functions(signatures, *if_exists)?;
                self.drop_with_dependents(&dropped, *cascade).await
            }
        }
    }

    /// The function that a statement names.
    pub(super) fn function(
        &self,
        signature: &FunctionSignature,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let (schema, name) = names::split(self.catalog(), &signature.name)?;
        self.rights().check_qualifier(&signature.name)?;
        schema
            .iter()
            .try_for_each(|schema| self.schema(schema).map(drop))?;
        let mut types = Vec::new();
        for (_, ty) in signature.parameters.iter().flatten() {
            let (base, domain) = resolve_with_domain(ty, self)?;
            types.push(domain.unwrap_or(base.oid));
        }
        let fits = |own: &[Oid]| signature.parameters.is_none() || own == types;
        let mut built_in = registry()
            .functions_named(&name)
            .iter()
            .chain(registry().extension_functions_named(&name));
        if built_in.any(|own| fits(own.args) && self.finds_built_in(own.oid, schema.as_deref())) {
            return Err(SqlError::unsupported("changing a built-in function"));
        }
        let mut found =
            self.catalog()
                .functions_named(self.search_path(), schema.as_deref(), &name);
        found.retain(|own| fits(&own.parameter_types));
        let shown = names::parts(&signature.name).join(".");
        let missing = |message: String| Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
        match found.as_slice() {
            [one] => Ok(Arc::clone(one)),
            [] if signature.parameters.is_none() => {
                missing(format!("could not find a function named \"{shown}\""))
            }
            [] => missing(format!(
                "function {shown}({}) does not exist",
                type_list(&types, self)
            )),
            _ => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("function name \"{shown}\" is not unique"),
            )
            .with_hint("Specify the argument list to select the function unambiguously.")),
        }
    }

    /// The function that a statement changes.
    pub(super) fn owned_function(
        &self,
        signature: &FunctionSignature,
    ) -> Result<FunctionDesc, SqlError> {
        let function = self.function(signature)?;
        self.rights()
            .check_owner(&Securable::Function(Arc::clone(&function)))?;
        Ok(Arc::unwrap_or_clone(function))
    }

    /// The function in the catalog that has the schema, name and parameter types of this one.
    fn namesake(&self, function: &FunctionDesc) -> Option<Arc<FunctionDesc>> {
        let mut overloads = self.catalog().functions_in(function.schema, &function.name);
        overloads
            .find(|own| own.parameter_types == function.parameter_types)
            .cloned()
    }

    /// Adds a function, or stores it under a new name or schema.
    pub(super) fn put_function(
        &mut self,
        function: FunctionDesc,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        if function.schema == TEMPORARY {
            return Err(SqlError::unsupported("a function in the temporary schema"));
        }
        self.rights()
            .check_schema(function.schema, Privileges::CREATE)?;
        let name = &function.name;
        if registry()
            .functions_named(name)
            .iter()
            .any(|own| !matches!(own.body, FunctionBody::Scalar { .. }))
        {
            return Err(SqlError::unsupported(
                "overloading an aggregate, window or set-returning function",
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
            let types = type_list(&function.parameter_types, self);
            let message = format!("function {name}({types}) already exists in schema \"{schema}\"");
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        self.change.put(function)
    }

    /// The type of a parameter or of the result.
    fn function_type(&self, written: &DataType) -> Result<Oid, SqlError> {
        let (base, domain) = resolve_with_domain(written, self)?;
        let element = base.oid.underlying_user_type().unwrap_or(base.oid);
        if registry()
            .type_info(element)
            .is_none_or(|info| matches!(info.kind, 'p' | 'c'))
        {
            let name = format_type(PgType::new(base.oid), self);
            return Err(SqlError::unsupported(format!(
                "a function that takes or returns type {name}"
            )));
        }
        let declared = domain.unwrap_or(base.oid);
        self.check_uses_type(declared).map(|()| declared)
    }

    fn set_function_options(
        &self,
        function: &mut FunctionDesc,
        options: &[FunctionOption],
    ) -> Result<(), SqlError> {
        for option in options {
            match option {
                FunctionOption::Body(body) => function.body.clone_from(body),
                FunctionOption::Volatility(letter) => function.volatility = *letter,
                FunctionOption::Strict(is_strict) => function.is_strict = *is_strict,
                FunctionOption::Leakproof(true) if !self.rights().is_superuser() => {
                    return Err(denied("only superuser can define a leakproof function"));
                }
                FunctionOption::Leakproof(is_leakproof) => function.is_leakproof = *is_leakproof,
                FunctionOption::Cost(cost) if *cost > 0.0 && cost.is_finite() => {
                    function.cost = *cost
                }
                FunctionOption::Cost(_) => {
                    return Err(SqlError::new(
                        SqlState::INVALID_PARAMETER_VALUE,
                        "COST must be positive",
                    ));
                }
                FunctionOption::Parallel(mode) => {
                    let message = "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE";
                    let letter = mode
                        .chars()
                        .next()
                        .filter(|_| matches!(&**mode, "safe" | "restricted" | "unsafe"));
                    function.parallel =
                        letter.ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, message))?;
                }
                FunctionOption::Language(_) | FunctionOption::Invoker => {}
            }
        }
        Ok(())
    }

    /// The descriptor of a new function, without an OID.
    fn defined_function(&self, create: &CreateFunction) -> Result<FunctionDesc, SqlError> {
        let (schema, _, name) =
            creation_target(self.catalog(), self.search_path(), &create.signature.name)?;
        check_language(&create.options)?;
        let result = create
            .result
            .as_ref()
            .ok_or_else(|| invalid("function result type must be specified"))?;
        let mut function = FunctionDesc {
            name,
            schema,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Function),
            result: self.function_type(result)?,
            volatility: 'v',
            parallel: 'u',
            cost: DEFAULT_COST,
            ..FunctionDesc::default()
        };
        for (name, ty) in create.signature.parameters.iter().flatten() {
            let name = name
                .as_ref()
                .map_or_else(String::new, |name| name.value.clone());
            if !name.is_empty() && function.parameter_names.contains(&name) {
                return Err(invalid(format!(
                    "parameter name \"{name}\" used more than once"
                )));
            }
            if function.parameter_names.len() == PARAMETERS_MAX {
                let message = format!("functions cannot have more than {PARAMETERS_MAX} arguments");
                return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, message));
            }
            function.parameter_names.push(name);
            function.parameter_types.push(self.function_type(ty)?);
        }
        self.set_function_options(&mut function, &create.options)?;
        Ok(function)
    }

    async fn create_function(&mut self, create: &CreateFunction) -> Result<(), SqlError> {
        let new = self.defined_function(create)?;
        let function = match self.namesake(&new) {
            None => FunctionDesc {
                oid: self.new_oid().await?,
                ..new
            },
            Some(old) if create.replace => self.replacement(&old, new)?,
            Some(old) => {
                let message = format!(
                    "function \"{}\" already exists with same argument types",
                    old.name
                );
                return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
            }
        };
        let function = self.put_function(function)?;
        let catalog = self.change.snapshot_so_far();
        self.runner.with_bind_context(&catalog, |cx| {
            match cx.eval.setting("check_function_bodies").as_deref() {
                // A dump turns the check off. A body that can never run is refused all the same.
                Some("off") => match parse_body(&function.body) {
                    Err(error) if error.state == SqlState::FEATURE_NOT_SUPPORTED => Err(error),
                    _ => Ok(()),
                },
                _ => check_body(cx, &function),
            }
        })
    }

    /// The result of OR REPLACE.
    fn replacement(
        &self,
        old: &Arc<FunctionDesc>,
        new: FunctionDesc,
    ) -> Result<FunctionDesc, SqlError> {
        self.rights()
            .check_owner(&Securable::Function(Arc::clone(old)))?;
        let hint = format!("Use DROP FUNCTION {} first.", old.signature(self));
        if old.result != new.result {
            return Err(invalid("cannot change return type of existing function").with_hint(hint));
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
                function.schema = self.schema(schema)?.oid;
                check_user_schema(function.schema, schema, &function.name)?;
            }
            AlterType::Owner(role) => {
                return self.change_owner(Securable::Function(function.into()), role);
            }
            _ => return Err(SqlError::internal("unexpected ALTER FUNCTION action")),
        }
        self.put_function(function).map(drop)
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
                    dropped.insert(function.oid);
                    let (rights, schema) =
                        (self.rights(), self.catalog().schemas.get(&function.schema));
                    if !schema.is_some_and(|schema| rights.has_privileges_of(schema.owner)) {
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
