//! CREATE OPERATOR, and the operator that a statement names.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::operator_text;
use pontoon_catalog::names;
use pontoon_parse::ddl::composition::CreateComposed;
use pontoon_parse::statement::Name;
use pontoon_types::defined::composition::{Composition, OperatorDesc};
use pontoon_types::registry::registry;
use pontoon_types::{FunctionDesc, Oid, UserTypes};

use super::attributes::Attributes;
use super::function_heading::invalid;
use crate::execute::Ddl;

/// Fails for hints that need two operands or a boolean result.
fn check_hints(function: &FunctionDesc, hints: [(bool, &str); 6]) -> Result<(), SqlError> {
    for (_, hint) in hints.into_iter().filter(|(is_set, _)| *is_set) {
        if function.parameter_types.len() == 1
            && !matches!(hint, "have negators" | "have restriction selectivity")
        {
            return Err(invalid(format!("only binary operators can {hint}")));
        }
        if function.result != Oid::BOOL && hint != "have commutators" {
            return Err(invalid(format!("only boolean operators can {hint}")));
        }
    }
    Ok(())
}

impl Ddl {
    /// The OID of the built-in or user-defined operator with exactly these operands.
    pub(super) fn operator_oid(&self, name: &Name, operands: [Oid; 2]) -> Result<Oid, SqlError> {
        let (schema, symbol) = names::split(self.catalog(), name)?;
        self.rights().check_qualifier(name)?;
        let built_in = registry()
            .operators_named(&symbol)
            .iter()
            .chain(registry().extension_operators_named(&symbol));
        let built_in = built_in.filter(|own| self.finds_built_in(own.oid, schema.as_deref()));
        let defined = self
            .catalog()
            .functions_named(self.search_path(), schema.as_deref(), &symbol)
            .into_iter();
        let defined = defined
            .filter(|own| own.as_operator().is_some())
            .map(|own| (own.oid, own.operands()));
        let mut all = built_in
            .map(|own| (own.oid, [own.left, own.right]))
            .chain(defined);
        all.find_map(|(oid, own)| (own == operands).then_some(oid))
            .ok_or_else(|| {
                let [left, right] = operands;
                let shown = operator_text(&names::parts(name).join("."), left, right, self);
                SqlError::new(
                    SqlState::UNDEFINED_FUNCTION,
                    format!("operator does not exist: {shown}"),
                )
            })
    }

    /// The user-defined operator that a statement names.
    pub(super) fn operator(
        &self,
        name: &Name,
        parameter_types: Vec<Oid>,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let oid = self.operator_oid(
            name,
            FunctionDesc {
                parameter_types,
                ..FunctionDesc::default()
            }
            .operands(),
        )?;
        self.catalog()
            .functions
            .get(&oid)
            .cloned()
            .ok_or_else(|| SqlError::unsupported("changing a built-in operator"))
    }

    pub(super) async fn create_operator(
        &mut self,
        create: &CreateComposed,
    ) -> Result<(), SqlError> {
        let (mut function, mut list) = (
            self.new_composed(&create.signature.name)?,
            Attributes::new(&create.attributes),
        );
        let name = list
            .name(&["function", "procedure"])
            .ok_or_else(|| invalid("operator function must be specified"))?;
        let operands = match [list.ty(&["leftarg"]), list.ty(&["rightarg"])] {
            [None, None] => return Err(invalid("operator argument types must be specified")),
            [_, None] => {
                return Err(invalid("operator right argument type must be specified")
                    .with_detail("Postfix operators are not supported."));
            }
            both => both.into_iter().flatten(),
        };
        function.parameter_types = operands
            .map(|ty| self.function_type(ty, false))
            .collect::<Result<_, _>>()?;
        function.parameter_names = vec![String::new(); function.parameter_types.len()];
        let found = self.component(name, &function.parameter_types, true)?;
        self.check_uses_type(found.result)?;
        function.result = found.result;
        let mut symbol = |attribute| {
            list.name(&[attribute])
                .and_then(|name| names::parts(name).pop())
        };
        let operator = OperatorDesc {
            function: found.oid,
            commutator: symbol("commutator"),
            negator: symbol("negator"),
            hashes: list.flag("hashes")?,
            merges: list.flag("merges")?
                | list.take(&["sort1", "sort2", "ltcmp", "gtcmp"]).is_some(),
        };
        // The estimators are functions of PostgreSQL's planner.
        let [restrict, join] = ["restrict", "join"].map(|own| list.name(&[own]).is_some());
        check_hints(
            &function,
            [
                (operator.commutator.is_some(), "have commutators"),
                (operator.negator.is_some(), "have negators"),
                (restrict, "have restriction selectivity"),
                (join, "have join selectivity"),
                (operator.merges, "merge join"),
                (operator.hashes, "hash"),
            ],
        )?;
        if operator.negator.as_ref() == Some(&function.name) {
            return Err(invalid(
                "operator cannot be its own negator or sort operator",
            ));
        }
        function.composition = Some(Composition::Operator(operator));
        for message in list.unrecognized("operator") {
            self.warn(SqlState::SYNTAX_ERROR, message);
        }
        self.put_new_function(function, false).await.map(drop)
    }
}
