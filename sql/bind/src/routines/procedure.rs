//! Binds CALL as the query that calls a procedure, and returns its output parameters as one row.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::Tree;
use pontoon_types::format_type::without_typmod;
use sqlparser::ast;

use super::user_function::UserCall;
use crate::context::Binder;
use crate::expressions::call::{CallParts, split_among};
use crate::scope::names::{Clause, Level, Namespace};
use crate::tree::{BoundQuery, Callee, Derivation, Expr, OutputColumn, Rel};

impl Binder<'_> {
    fn written_call(&self, parts: &CallParts<'_>, args: &[Expr]) -> String {
        let types = Vec::from_iter(args.iter().map(|arg| without_typmod(arg.ty().oid, self)));
        format!("{}({})", parts.name, types.join(", "))
    }

    pub(super) fn wrong_kind(
        &self,
        call: &UserCall,
        parts: &CallParts<'_>,
        fault: &str,
    ) -> SqlError {
        SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{} {fault}", self.written_call(parts, &call.arguments)),
        )
        .at(parts.position)
    }

    /// The call, with an argument for each parameter of any mode.
    fn resolved_procedure(&mut self, written: &ast::Function) -> Result<UserCall, SqlError> {
        let overloads = self.user_functions(&written.name).into_iter();
        let overloads = Vec::from_iter(overloads.map(|own| Arc::new(own.with_outputs_as_inputs())));
        let (overloads, level) = (
            Vec::from_iter(&overloads),
            Level::new(Namespace::default(), None),
        );
        level.clause.set(Clause::Plain("CALL arguments"));
        let parts = split_among(written, &overloads)?;
        let mut args = self.bind_all(&parts.args, &level)?;
        let shown = self.written_call(&parts, &args);
        Err(match self.call_among(&overloads, (&written.name, &parts), &mut args, &level)? {
            Some(call) if call.function.is_procedure => return Ok(call),
            None if self.functions_named(&parts.name).is_empty() => SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("procedure {shown} does not exist"))
                .with_hint("No procedure matches the given name and argument types. You might need to add explicit type casts."),
            _ => SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("{shown} is not a procedure")).with_hint("To call a function, use SELECT."),
        }.at(parts.position))
    }

    pub(crate) fn procedure_call(
        &mut self,
        written: &Tree<ast::Function>,
    ) -> Result<BoundQuery, SqlError> {
        let written = self.clauses.open(written);
        let mut call = self.without_inlining(|binder| binder.resolved_procedure(written))?;
        if call.arguments.iter().any(Expr::has_subquery) {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot use subquery in CALL argument",
            ));
        }
        let procedure = self
            .cx
            .catalog
            .functions
            .get(&call.function.oid)
            .ok_or_else(|| SqlError::internal("a bound procedure is missing"))?;
        let all = std::mem::take(&mut call.arguments)
            .into_iter()
            .zip(std::mem::take(&mut call.signature.inputs));
        for (parameter, (argument, ty)) in procedure.parameters().zip(all) {
            if parameter.mode.is_output() {
                self.uses
                    .add_call_output(if let Expr::Param(at, _) = argument {
                        Some(at)
                    } else {
                        None
                    });
            }
            if parameter.mode.is_input() {
                call.arguments.push(argument);
                call.signature.inputs.push(ty);
            }
        }
        let result = self.new_column("", self.base_type(call.signature.result));
        let mut exprs = Vec::new();
        for (index, (name, ty)) in procedure
            .output_names()
            .zip(&call.signature.columns)
            .enumerate()
        {
            let (whole, ty) = (Expr::Column(result.id, result.ty), self.base_type(*ty));
            let value = if procedure.outputs.len() == 1 {
                whole
            } else {
                Expr::Field {
                    record: Box::new(whole),
                    index,
                    ty,
                }
            };
            exprs.push((value, self.new_column(name, ty)));
        }
        let (callee, args) = self.handed_over(call)?;
        let rel = Rel::Project {
            input: Box::new(Rel::FunctionScan {
                function: Callee::User(callee),
                args,
                columns: vec![result],
                ordinality: None,
            }),
            exprs,
        };
        let columns = rel.output();
        let output = columns
            .iter()
            .map(|own| OutputColumn {
                domain: None,
                name: Arc::clone(&own.name),
                ty: own.ty,
                origin: None,
                collation: Derivation::Default,
            })
            .collect();
        Ok(BoundQuery {
            rel,
            columns,
            output,
            takes_locks: false,
        })
    }
}
