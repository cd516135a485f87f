//! The statement that stands for a call in the protocol's message FunctionCall.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_types::Oid;
use pontoon_types::registry::{FunctionBody, registry};

use crate::session::state::Session;

impl Session {
    /// The query that calls the function with this OID, and the types of its parameters.
    pub fn call_of(&self, function: Oid, arguments: usize) -> Result<(String, Vec<Oid>), SqlError> {
        let own = self.transaction.as_ref().and_then(|tx| tx.catalog.clone());
        let catalog = own.unwrap_or_else(|| self.shared.catalog.latest());
        let built_in = registry().function(function).and_then(|own| {
            let is_scalar = matches!(own.body, FunctionBody::Scalar { .. });
            let schema = catalog.schema_of_built_in(function)?;
            Some((schema, own.name, own.parameter_types(), is_scalar))
        });
        let defined = catalog.functions.get(&function).map(|own| {
            let is_scalar = own.composition.is_none() && !own.returns_set && !own.is_procedure;
            (
                own.schema,
                &*own.name,
                own.parameter_types.clone(),
                is_scalar,
            )
        });
        let (schema, name, types, is_scalar) = built_in.or(defined).ok_or_else(|| {
            let message = format!("function with OID {} does not exist", function.0);
            SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
        })?;
        if !is_scalar {
            let message = format!("cannot call function \"{name}\" via fastpath interface");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if arguments != types.len() {
            let message = format!(
                "function call message contains {arguments} arguments but function requires {}",
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let schema = catalog.schemas.get(&schema).map_or("", |own| &own.name);
        let list = Vec::from_iter((1..=arguments).map(|number| format!("${number}"))).join(", ");
        let sql = format!("SELECT {}.{}({list})", quoted(schema), quoted(name));
        Ok((sql, types))
    }
}
