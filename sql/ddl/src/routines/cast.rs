//! CREATE CAST, and the cast that a statement names. A cast has no schema and no owner of its own: its descriptor
//! lies in pg_catalog, and the owners of its two types may change it.
//!
//! Invariant: no stored definition changes its meaning when a cast is created or dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::BindContext;
use pontoon_bind::definitions::meaning::{Meaning, meaning_of, meanings_of};
use pontoon_bind::expressions::domain::VALUE;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, PG_CATALOG};
use pontoon_catalog::store::descriptor::Descriptor;
use pontoon_parse::ddl::composition::{CreateCast, WrittenConversion};
use pontoon_parse::ddl::function::FunctionSignature;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::defined::composition::{CastDesc, Composition, Conversion};
use pontoon_types::format_type::without_typmod;
use pontoon_types::registry::{CastContext, registry};
use pontoon_types::{FunctionDesc, Oid};

use crate::execute::Ddl;

fn invalid(message: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message.to_owned())
}

fn casts(catalog: &CatalogSnapshot) -> BTreeSet<Oid> {
    let all = catalog.non_routines.values();
    all.filter(|own| own.as_cast().is_some())
        .map(|own| own.oid)
        .collect()
}

/// The OID and the meanings of each relation and domain that has definitions.
fn all_meanings(cx: &BindContext<'_>) -> Vec<(Oid, Vec<Meaning>)> {
    let tables = cx
        .catalog
        .tables
        .values()
        .filter(|own| own.stored_sql().next().is_some());
    let domains = cx.catalog.domains().map(|(ty, domain)| {
        let value = [ColumnDesc::plain(1, VALUE, domain.base)];
        let texts = domain
            .checks
            .iter()
            .map(|own| &own.expr)
            .chain(&domain.default);
        (
            ty.oid,
            texts.map(|sql| meaning_of(cx, sql, &value)).collect(),
        )
    });
    tables
        .map(|own| (own.oid, meanings_of(cx, own)))
        .chain(domains)
        .collect()
}

impl Ddl {
    fn cast_text(&self, [source, target]: [Oid; 2]) -> String {
        let [source, target] = [source, target].map(|ty| without_typmod(ty, self));
        format!("cast from type {source} to type {target}")
    }

    fn find_cast(&self, [source, target]: [Oid; 2]) -> Option<&Arc<FunctionDesc>> {
        let mut all = self.catalog().non_routines.values();
        all.find(|own| {
            own.as_cast().is_some() && own.parameter_types == [source] && own.result == target
        })
    }

    fn check_owns_either(&self, types: [Oid; 2]) -> Result<(), SqlError> {
        let rights = self.rights();
        let mut objects = types
            .iter()
            .filter_map(|ty| self.catalog().securable_of_type(*ty));
        if rights.is_superuser() || objects.any(|own| rights.has_privileges_of(own.owner())) {
            return Ok(());
        }
        let [source, target] = types.map(|ty| without_typmod(ty, self));
        Err(denied(format!(
            "must be owner of type {source} or type {target}"
        )))
    }

    fn cast_types(&self, signature: &FunctionSignature) -> Result<[Oid; 2], SqlError> {
        match signature.parameters.as_deref() {
            Some([source, target]) => Ok([
                self.written_type(&source.ty)?,
                self.written_type(&target.ty)?,
            ]),
            _ => Err(SqlError::internal("a cast without its types")),
        }
    }

    /// The user-defined cast that a statement changes.
    pub(super) fn owned_cast(
        &self,
        signature: &FunctionSignature,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let types @ [source, target] = self.cast_types(signature)?;
        match self.find_cast(types) {
            Some(cast) => self.check_owns_either(types).map(|()| Arc::clone(cast)),
            None if registry().cast(source, target).is_some() => {
                Err(SqlError::unsupported("changing a built-in cast"))
            }
            None => Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("{} does not exist", self.cast_text(types)),
            )),
        }
    }

    fn cast_function(
        &self,
        signature: &FunctionSignature,
        [source, target]: [Oid; 2],
    ) -> Result<Oid, SqlError> {
        let parameters = match &signature.parameters {
            Some(_) => self.input_types(signature)?,
            None => self.function(signature)?.parameter_types.clone(),
        };
        let found = self.component(&signature.name, &parameters, true)?;
        Err(invalid(match *parameters {
            [] | [_, _, _, _, ..] => "cast function must take one to three arguments",
            [first, ..] if !self.is_binary_coercible(source, first) => {
                "argument of cast function must match or be binary-coercible from source data type"
            }
            [_, second, ..] if second != Oid::INT4 => {
                "second argument of cast function must be type integer"
            }
            [_, _, third] if third != Oid::BOOL => {
                "third argument of cast function must be type boolean"
            }
            _ if !self.is_binary_coercible(found.result, target) => {
                "return data type of cast function must match or be binary-coercible to target data type"
            }
            _ => return Ok(found.oid),
        }))
    }

    fn check_binary(&self, types: [Oid; 2]) -> Result<(), SqlError> {
        if !self.rights().is_superuser() {
            return Err(denied(
                "must be superuser to create a cast WITHOUT FUNCTION",
            ));
        }
        let [source, target] = types.map(|ty| {
            registry()
                .type_info(ty)
                .map(|own| (own.len, own.by_value, own.align))
        });
        let is_text = |ty: &Oid| matches!(*ty, Oid::TEXT | Oid::VARCHAR | Oid::JSON | Oid::XML);
        match types.iter().all(is_text) {
            true => Ok(()),
            false if source != target => Err(invalid(
                "source and target data types are not physically compatible",
            )),
            false => Err(
                SqlError::unsupported("a cast WITHOUT FUNCTION between these types")
                    .with_hint("Use WITH INOUT."),
            ),
        }
    }

    pub(super) async fn create_cast(&mut self, create: &CreateCast) -> Result<(), SqlError> {
        self.require_server_code()?;
        let types @ [source, target] = self.cast_types(&create.signature)?;
        for (ty, side) in [(source, "source"), (target, "target")] {
            if registry().type_info(ty).is_none_or(|own| own.kind == 'p') {
                let message = format!(
                    "{side} data type {} is a pseudo-type",
                    without_typmod(ty, self)
                );
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            self.check_uses_type(ty)?;
        }
        self.check_owns_either(types)?;
        if let Some((_, side)) = [(source, "source"), (target, "target")]
            .into_iter()
            .find(|(ty, _)| self.catalog().domain(*ty).is_some())
        {
            self.warn(
                SqlState::WRONG_OBJECT_TYPE,
                format!("cast will be ignored because the {side} data type is a domain"),
            );
        }
        let conversion = match &create.conversion {
            WrittenConversion::Function(signature) => {
                Conversion::Function(self.cast_function(signature, types)?)
            }
            WrittenConversion::InOut => Conversion::InOut,
            WrittenConversion::Binary => self.check_binary(types).map(|()| Conversion::Binary)?,
        };
        if source == target {
            return Err(invalid(
                "source data type and target data type are the same",
            ));
        }
        if self.find_cast(types).is_some() || registry().cast(source, target).is_some() {
            return Err(SqlError::new(
                SqlState::DUPLICATE_OBJECT,
                format!("{} already exists", self.cast_text(types)),
            ));
        }
        let context = match (create.is_implicit, create.is_for_assignment) {
            (true, _) => CastContext::Implicit,
            (_, true) => CastContext::Assignment,
            _ => CastContext::Explicit,
        };
        let cast = FunctionDesc {
            oid: self.new_oid().await?,
            // With the parameter, the name makes the lock that excludes a second cast between the types.
            name: format!("cast to {}", target.0),
            schema: PG_CATALOG,
            owner: POSTGRES_ROLE,
            parameter_types: vec![source],
            parameter_names: vec![String::new()],
            result: target,
            volatility: 'i',
            composition: Some(Composition::Cast(CastDesc {
                conversion,
                context,
            })),
            ..FunctionDesc::default()
        };
        self.check_parts_outlive(&cast)?;
        self.change.put(cast).map(drop)
    }

    /// Ends a statement: fails if the casts that it has created or dropped change what a definition means.
    pub(crate) fn check_casts_change_no_definition(&mut self) -> Result<(), SqlError> {
        let (old, new) = (casts(self.change.before()), casts(self.catalog()));
        if old == new {
            return Ok(());
        }
        let now = self.change.snapshot_so_far();
        let mut with_old_casts = CatalogSnapshot::clone(&now);
        for oid in old.symmetric_difference(&new) {
            let before = &self.change.before().functions;
            let parts = before
                .get(oid)
                .map(|cast| cast.components())
                .unwrap_or_default();
            for oid in parts.into_iter().chain([*oid]) {
                FunctionDesc::set(&mut with_old_casts, oid, before.get(&oid).cloned());
            }
        }
        let [old, new] = [Arc::new(with_old_casts), now]
            .map(|own| self.runner.with_bind_context(&own, all_meanings));
        match old.iter().zip(&new).find(|(old, new)| old != new) {
            None => Ok(()),
            Some(((oid, _), _)) => {
                let user = self.type_text(*oid);
                Err(SqlError::unsupported(format!(
                    "a change of casts that alters a definition of {user}"
                ))
                .with_hint("Drop the definition first, and create it again afterwards."))
            }
        }
    }
}
