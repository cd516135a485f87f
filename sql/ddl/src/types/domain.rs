//! CREATE DOMAIN and ALTER DOMAIN.
//!
//! A transaction that writes rows conflicts with a concurrent change to the domains of the table's columns, as
//! with one to the table itself. So it commits either before the scan that validates a new constraint, or with
//! that constraint in force.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::expressions::collation::is_collatable;
use pontoon_bind::expressions::domain::VALUE;
use pontoon_bind::tree::{ColId, Column, Derivation};
use pontoon_bind::{StoredKind, resolve_with_domain, type_named};
use pontoon_catalog::desc::{RelationKind, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::stored_sql::syntax::has_syntax;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_parse::ddl::domain::AlterDomain;
use pontoon_parse::statement::{ColumnDef, Constraint, ConstraintKind, Name};
use pontoon_types::collation::DEFAULT_COLLATION;
use pontoon_types::defined::domain::{CheckDesc, DomainDesc};
use pontoon_types::registry::registry;
use pontoon_types::{Oid, PgType, TypeDefinition, TypeDesc, UserTypes, format_type};
use sqlparser::ast::Expr;

use crate::change::creation_target;
use crate::definitions::DefinitionForm;
use crate::execute::Ddl;

/// Maximum number of types that a domain uses, directly or through other domains.
const USED_TYPES_MAX: usize = 1_000;

/// Looks up the CHECK constraint `name` of a domain; `42704` if there is none.
fn check_named<'a>(
    domain: &'a mut DomainDesc,
    domain_name: &str,
    name: &str,
) -> Result<&'a mut CheckDesc, SqlError> {
    domain
        .checks
        .iter_mut()
        .find(|check| check.name == name)
        .ok_or_else(|| {
            let message =
                format!("constraint \"{name}\" of domain \"{domain_name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
}

fn check_free_name(domain: &DomainDesc, domain_name: &str, name: &str) -> Result<(), SqlError> {
    if domain.checks.iter().all(|check| check.name != name) {
        return Ok(());
    }
    let message = format!("constraint \"{name}\" for domain \"{domain_name}\" already exists");
    Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
}

fn condition_of(constraint: &Constraint) -> Result<&Expr, SqlError> {
    let kind = match &constraint.kind {
        ConstraintKind::Check(condition) => return Ok(condition),
        ConstraintKind::PrimaryKey { .. } => "primary key",
        ConstraintKind::Unique { .. } | ConstraintKind::UsingIndex { .. } => "unique",
        ConstraintKind::ForeignKey(_) => "foreign key",
        ConstraintKind::Exclude(_) => "exclusion",
    };
    Err(SqlError::new(
        SqlState::SYNTAX_ERROR,
        format!("{kind} constraints not possible for domains"),
    ))
}

impl Ddl {
    pub(crate) fn named_domain(&self, name: &Name) -> Result<(TypeDesc, DomainDesc), SqlError> {
        let oid = type_named(name, self)?;
        let Some(domain) = self.catalog().domain(oid) else {
            let message = format!("{} is not a domain", format_type(PgType::new(oid), self));
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        };
        Ok((self.named_type(name)?, domain.clone()))
    }

    pub(crate) async fn create_domain(
        &mut self,
        name: &Name,
        def: &ColumnDef,
    ) -> Result<&'static str, SqlError> {
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), name)?;
        self.check_free_type(schema, &name)?;
        if def.serial || def.identity.is_some() || def.generated.is_some() {
            return Err(SqlError::unsupported("a serial or generated domain"));
        }
        let (base, parent) = resolve_with_domain(&def.ty, self)?;
        if registry()
            .type_info(base.oid)
            .is_none_or(|info| info.kind == 'p')
        {
            let message = format!(
                "\"{}\" is not a valid base type for a domain",
                format_type(base, self)
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        self.check_uses_type(parent.unwrap_or(base.oid))?;
        let collation = self.declared_collation(def.collation.as_ref(), base, parent)?;
        let default = match &def.default {
            Some(default) => self.domain_default(default, &name, base)?,
            None => parent.and_then(|parent| self.catalog().domain(parent)?.default.clone()),
        };
        let not_null = def.not_null == Some(true);
        let mut domain = DomainDesc {
            check_comments: Vec::new(),
            base,
            parent,
            not_null,
            default,
            checks: Vec::new(),
            collation,
        };
        for constraint in &def.constraints {
            let check = self.new_domain_check(&domain, &name, constraint).await?;
            domain.checks.push(check);
        }
        let oid = self.new_type_oid().await?;
        let definition = self.checked_definition(oid, domain)?;
        self.add_type(oid, (schema, name), definition)?;
        Ok("CREATE DOMAIN")
    }

    /// The definition to store for the domain `oid`, with its checks sorted by name. Fails if the domain uses
    /// itself or too many other types.
    fn checked_definition(
        &self,
        oid: Oid,
        mut domain: DomainDesc,
    ) -> Result<TypeDefinition, SqlError> {
        let used = self
            .catalog()
            .with_used_types(domain.used_types().collect());
        if used.contains(&oid) {
            return Err(SqlError::unsupported("a domain that refers to itself"));
        }
        if used.len() > USED_TYPES_MAX {
            let message = format!("a domain can use at most {USED_TYPES_MAX} other types");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        domain.checks.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(TypeDefinition::Domain(domain))
    }

    fn domain_default(
        &mut self,
        default: &Expr,
        name: &str,
        base: PgType,
    ) -> Result<Option<String>, SqlError> {
        let (text, _) = self.bind_default(default, name, base)?;
        // An earlier release follows a renamed or dropped relation only in the defaults of columns.
        if self.stored_form() == DefinitionForm::Names && has_syntax(&text, "::regclass") {
            return Err(SqlError::unsupported(
                "a relation in the default of a domain during an upgrade",
            )
            .with_hint("Upgrade all nodes first."));
        }
        Ok((!text.eq_ignore_ascii_case("null")).then_some(text))
    }

    async fn new_domain_check(
        &mut self,
        domain: &DomainDesc,
        domain_name: &str,
        constraint: &Constraint,
    ) -> Result<CheckDesc, SqlError> {
        let value = [Column {
            id: ColId(0),
            name: VALUE.into(),
            ty: domain.base,
            collation: Derivation::declared(self.collation_of_domain(domain.parent)),
        }];
        let (_, expr) = self.bind_stored(
            condition_of(constraint)?,
            StoredKind::DomainCheck,
            "",
            &value,
        )?;
        let name = match &constraint.name {
            Some(name) => name.value.clone(),
            None => names::choose(domain_name, None, "check", |name| {
                domain.checks.iter().any(|check| check.name == name)
            }),
        };
        check_free_name(domain, domain_name, &name)?;
        if constraint.is_unenforced {
            let message = "specifying constraint enforceability not supported for domains";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        Ok(CheckDesc {
            is_unenforced: false,
            oid: self.new_oid().await?,
            name,
            expr,
            not_valid: constraint.not_valid,
        })
    }

    pub(crate) async fn alter_domain(
        &mut self,
        name: &Name,
        action: &AlterDomain,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "ALTER DOMAIN";
        let (mut ty, mut domain) = self.named_domain(name)?;
        match action {
            AlterDomain::OfType(action) => return self.alter_type(name, action).await.map(|_| TAG),
            AlterDomain::Default(None) => domain.default = None,
            AlterDomain::Default(Some(default)) => {
                domain.default = self.domain_default(default, &ty.name, domain.base)?
            }
            AlterDomain::NotNull(not_null) => {
                if *not_null && !domain.not_null {
                    self.validate_columns(&ty, None).await?;
                }
                domain.not_null = *not_null;
            }
            AlterDomain::AddConstraint(constraint) => {
                let check = self.new_domain_check(&domain, &ty.name, constraint).await?;
                if !check.not_valid {
                    self.validate_columns(&ty, Some(&check)).await?;
                }
                domain.checks.push(check);
            }
            AlterDomain::ValidateConstraint(name) => {
                let check = check_named(&mut domain, &ty.name, name)?;
                check.not_valid = false;
                self.validate_columns(&ty, Some(check)).await?;
            }
            AlterDomain::RenameConstraint(old, new) => {
                check_free_name(&domain, &ty.name, new)?;
                check_named(&mut domain, &ty.name, old)?
                    .name
                    .clone_from(new);
            }
            AlterDomain::DropConstraint(name, if_exists) => {
                match check_named(&mut domain, &ty.name, name) {
                    Ok(_) => domain.checks.retain(|check| check.name != *name),
                    Err(error) if *if_exists => self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    ),
                    Err(error) => return Err(error),
                }
            }
        }
        let DomainDesc {
            checks,
            check_comments,
            ..
        } = &mut domain;
        check_comments.retain(|(of, _)| checks.iter().any(|check| check.oid == *of));
        ty.definition = self.checked_definition(ty.oid, domain)?;
        self.change.put(ty)?;
        Ok(TAG)
    }

    pub(crate) fn comment_domain_check(
        &mut self,
        (constraint, domain): (&str, &Name),
        text: Option<String>,
    ) -> Result<(), SqlError> {
        self.require_feature(pontoon_kv::Feature::ShownProperties)?;
        let (mut ty, mut domain) = self.named_domain(domain)?;
        let Some(check) = domain.checks.iter().find(|own| own.name == constraint) else {
            let message = format!(
                "constraint \"{constraint}\" for domain {} does not exist",
                ty.name
            );
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        domain.check_comments.retain(|(of, _)| *of != check.oid);
        domain
            .check_comments
            .extend(text.map(|text| (check.oid, text)));
        ty.definition = TypeDefinition::Domain(domain);
        self.change.put(ty).map(drop)
    }

    /// Fails if a stored value of a domain violates `check`, or is NULL if there is no `check`.
    async fn validate_columns(
        &mut self,
        domain: &TypeDesc,
        check: Option<&CheckDesc>,
    ) -> Result<(), SqlError> {
        let (condition, state, found) = match check {
            Some(check) => (
                &*check.expr,
                SqlState::CHECK_VIOLATION,
                "values that violate the new constraint",
            ),
            None => (
                "VALUE IS NOT NULL",
                SqlState::NOT_NULL_VIOLATION,
                "null values",
            ),
        };
        // A check sees the value with the collation of the base type, whichever the column has.
        let collate = self.catalog().domain(domain.oid);
        let collate = collate.filter(|domain| is_collatable(domain.base.oid));
        let collate = collate
            .map(|domain| self.collation_of_domain(domain.parent))
            .and_then(|oid| self.collation_name(oid.unwrap_or(DEFAULT_COLLATION)))
            .map_or_else(String::new, |name| format!("COLLATE {name}"));
        for (oid, [schema, table, column]) in self.columns_of(domain)? {
            let (value, from) = (
                names::always_quoted(&column),
                names::quote_qualified(&schema, &table),
            );
            let values = format!("SELECT {value} {collate} AS {VALUE} FROM ONLY {from}");
            if self
                .any_row(
                    oid,
                    &format!("SELECT 1 FROM ({values}) v WHERE NOT ({condition}) LIMIT 1"),
                )
                .await?
            {
                let message = format!("column \"{column}\" of table \"{table}\" contains {found}");
                let mut error = SqlError::new(state, message);
                (error.0.schema, error.0.table, error.0.column) =
                    (Some(schema), Some(table), Some(column));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Each stored column of a domain, or of one declared over it: the table's OID, and the names of schema,
    /// table and column. Fails for arrays and composite types, as PostgreSQL does.
    fn columns_of(&self, domain: &TypeDesc) -> Result<Vec<(Oid, [String; 3])>, SqlError> {
        let (catalog, mut found) = (self.catalog(), Vec::new());
        let is_used = |table: &TableDesc, column: &str| {
            let message = format!(
                "cannot alter type \"{}\" because column \"{}.{column}\" uses it",
                domain.name, table.name
            );
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        };
        let mut composites = catalog.types_holding(domain.oid);
        composites.retain(|ty| ty.is_composite());
        let holders =
            BTreeSet::from_iter(composites.iter().flat_map(|ty| catalog.types_holding(*ty)));
        if let Some((table, position)) = catalog.stored_columns_of(&holders).first() {
            return is_used(table, table.columns.get(*position).map_or("", |c| &c.name));
        }
        for table in self
            .users_of_types(&catalog.types_holding(domain.oid))
            .iter()
            .filter(|table| table.kind == RelationKind::Table && !table.is_unpopulated)
        {
            for (_, column) in table.live_columns() {
                let (mut next, mut is_in_array) = (column.domain, false);
                while let Some(element) = next.and_then(Oid::underlying_user_type) {
                    is_in_array |= next != Some(element);
                    if element == domain.oid && is_in_array {
                        return is_used(table, &column.name);
                    }
                    if element == domain.oid {
                        let names = [&table.schema_name, &table.name, &column.name];
                        found.push((table.oid, names.map(String::clone)));
                    }
                    next = catalog.domain(element).and_then(|domain| domain.parent);
                }
            }
        }
        Ok(found)
    }
}
