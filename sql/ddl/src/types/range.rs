//! CREATE TYPE ... AS RANGE, which also creates the multirange type and the constructors of both.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::parameter_mode::ParameterMode;
use pontoon_bind::resolve_with_domain;
use pontoon_catalog::names::NAME_BYTES_MAX;
use pontoon_catalog::types::collation::user_defined;
use pontoon_kv::Feature;
use pontoon_parse::ddl::user_type::RangeDef;
use pontoon_parse::statement::Name;
use pontoon_types::defined::catalog_text::{is_oid_alias, type_name};
use pontoon_types::order::opclass::{IndexMethod, OperatorClass};
use pontoon_types::registry::registry;
use pontoon_types::{
    FunctionDesc, Oid, PgType, RangeDesc, RangeType, TypeDefinition, TypeDesc, UserTypes,
};

use crate::change::creation_target;
use crate::execute::Ddl;

/// PostgreSQL's name for the multirange type of a range type.
fn multirange_name(range: &str) -> String {
    let mut name = match range.contains("range") {
        true => range.replacen("range", "multirange", 1),
        false => format!(
            "{}_multirange",
            range.split_at(range.floor_char_boundary(52)).0
        ),
    };
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    name
}

/// The parameters and the expression of each constructor of a range type, and then of its multirange type. A value of
/// the type tells the built-in function which one to construct.
fn constructors(types: RangeType) -> [(Oid, Vec<Oid>, String); 5] {
    let RangeType {
        range,
        multirange,
        subtype,
    } = types;
    let [own, multiple] = [range, multirange].map(|ty| type_name(PgType::new(ty)));
    let of_bounds = |flags| format!("pg_catalog.pontoon_range('empty'::{own}, $1, $2, {flags})");
    let of_array = format!("pg_catalog.pontoon_multirange('{{}}'::{multiple}, $1)");
    [
        (range, vec![subtype; 2], of_bounds("'[)'")),
        (range, vec![subtype, subtype, Oid::TEXT], of_bounds("$3")),
        (multirange, Vec::new(), format!("'{{}}'::{multiple}")),
        (
            multirange,
            vec![range],
            "pg_catalog.multirange($1)".to_owned(),
        ),
        (multirange, vec![range.user_array()], of_array),
    ]
}

impl Ddl {
    pub(crate) async fn create_range(
        &mut self,
        name: &Name,
        def: &RangeDef,
    ) -> Result<(), SqlError> {
        self.require_feature(Feature::RangeTypes)?;
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), name)?;
        self.check_free_type(schema, &name)?;
        let (subtype, desc) = self.range_definition(def)?;
        let (of_multirange, multirange) = match &def.multirange {
            Some(own) => {
                let (schema, _, name) = creation_target(self.catalog(), self.search_path(), own)?;
                self.rights()
                    .check_schema(schema, pontoon_base::privileges::Privileges::CREATE)?;
                (schema, name)
            }
            None => (schema, multirange_name(&name)),
        };
        let types = self.new_range_oids(subtype).await?;
        for (oid, schema, name, definition) in [
            (types.range, schema, name, TypeDefinition::Range(desc)),
            (
                types.multirange,
                of_multirange,
                multirange,
                TypeDefinition::Multirange,
            ),
        ] {
            self.check_free_type(schema, &name)?;
            let ty = self.add_type(oid, (schema, name), definition)?;
            for (_, parameters, value) in constructors(types).into_iter().filter(|own| own.0 == oid)
            {
                self.add_constructor(&ty, parameters, &value).await?;
            }
        }
        Ok(())
    }

    /// The subtype and the other properties of a new type.
    fn range_definition(&self, def: &RangeDef) -> Result<(Oid, RangeDesc), SqlError> {
        let (ty, domain) = resolve_with_domain(&def.subtype, self)?;
        let ignores_blanks = matches!(ty.oid, Oid::BPCHAR | Oid::BPCHAR_ARRAY);
        if ignores_blanks
            || domain.is_some()
            || !RangeType::can_have_subtype(ty.oid)
            || is_oid_alias(ty.oid)
        {
            return Err(SqlError::unsupported("a range of this subtype")
                .with_hint("Use a built-in type other than char(n), or an array of one."));
        }
        let written = def
            .class
            .as_ref()
            .map(|own| self.class_named(IndexMethod::Btree, own));
        self.key_class(IndexMethod::Btree, ty.oid, None)?;
        let default = OperatorClass::default_for(IndexMethod::Btree, ty.oid).map(|own| own.oid);
        if written
            .transpose()?
            .is_some_and(|own| Some(own.oid) != default)
        {
            return Err(SqlError::unsupported("a range with its own operator class"));
        }
        if def.collation.is_some() && !pontoon_bind::expressions::collation::is_collatable(ty.oid) {
            let message = "range collation specified but subtype does not support collation";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let collation = self.declared_collation(def.collation.as_ref(), ty, None)?;
        if self
            .catalog()
            .ordering_locale(collation, ty.oid)
            .or(user_defined(collation).map(|_| ""))
            .is_some()
        {
            return Err(
                SqlError::unsupported("a range of texts that are not in byte order")
                    .with_hint("Add COLLATION = \"C\"."),
            );
        }
        let difference = def
            .difference
            .as_ref()
            .map(|own| self.difference(own, ty.oid));
        let difference = difference.transpose()?;
        Ok((
            ty.oid,
            RangeDesc {
                collation,
                difference,
            },
        ))
    }

    /// The function of SUBTYPE_DIFF.
    fn difference(&self, name: &Name, subtype: Oid) -> Result<Oid, SqlError> {
        let (schema, name) = pontoon_catalog::names::split(self.catalog(), name)?;
        let (schema, parameters) = (schema.as_deref(), [subtype; 2]);
        let built_in = registry().functions_named(&name).iter();
        let built_in = built_in
            .filter(|own| own.args == parameters && self.finds_built_in(own.oid, schema))
            .map(|own| (own.oid, own.result));
        let defined = self.user_functions_named(schema, &name).into_iter();
        let defined = defined.filter(|own| own.parameter_types == parameters);
        let shown = pontoon_bind::type_list(&parameters, self);
        match built_in
            .chain(defined.map(|own| (own.oid, own.result)))
            .next()
        {
            Some((oid, Oid::FLOAT8)) => Ok(oid),
            Some(_) => Err(SqlError::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!(
                    "range subtype diff function {name}({shown}) must return type double precision"
                ),
            )),
            None => Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("function {name}({shown}) does not exist"),
            )),
        }
    }

    async fn new_range_oids(&mut self, subtype: Oid) -> Result<RangeType, SqlError> {
        let start = self.new_oid().await?.0;
        let mut all = RangeType::candidates(subtype, start);
        all.find(|own| self.catalog().type_desc(own.range).is_none())
            .ok_or_else(|| {
                let message = "too many range types of one subtype";
                SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            })
    }

    async fn add_constructor(
        &mut self,
        ty: &TypeDesc,
        parameter_types: Vec<Oid>,
        value: &str,
    ) -> Result<(), SqlError> {
        let is_variadic = matches!(*parameter_types, [one] if registry().element_of(one).is_some());
        let function = FunctionDesc {
            oid: self.new_oid().await?,
            name: ty.name.clone(),
            schema: ty.schema,
            owner: ty.owner,
            parameter_names: vec![String::new(); parameter_types.len()],
            modes: Vec::from_iter(is_variadic.then_some(ParameterMode::Variadic)),
            is_strict: parameter_types.len() < 2,
            parameter_types,
            result: ty.oid,
            body: format!("SELECT {value}"),
            volatility: 'i',
            parallel: 's',
            cost: 1.0,
            is_constructor: true,
            ..FunctionDesc::default()
        };
        if self.namesake(&function).is_some() {
            let message = format!(
                "function \"{}\" already exists with same argument types",
                function.name
            );
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        self.change.put(function).map(drop)
    }

    /// Fails for a multirange type or a constructor, which exists only with its range type.
    pub(crate) fn check_not_part_of_range(&self, oid: Oid) -> Result<(), SqlError> {
        let Some(whole) = self.catalog().range_requiring(oid) else {
            return Ok(());
        };
        let (part, whole) = (self.type_text(oid), self.type_text(whole));
        let message = format!("cannot drop {part} because {whole} requires it");
        Err(
            SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint(format!("You can drop {whole} instead.")),
        )
    }
}
