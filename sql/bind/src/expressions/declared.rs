//! The domain that an expression has as its type. A bound expression has only the base type, and a cast to that type
//! leaves no node, so the domain follows the written expression.

use std::collections::HashMap;

use pontoon_types::Oid;
use sqlparser::ast::{Expr as Ast, Function, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::type_name::resolve_with_domain;
use crate::context::Binder;
use crate::state::columns::common_domain;
use crate::tree::{CastKind, ColId, Expr, SubqueryKind};

/// The written expressions that have a domain.
#[derive(Default)]
pub(crate) struct WrittenDomains {
    /// By the address of the node. Binding a node replaces what an earlier one at its address has left.
    by_address: HashMap<usize, Oid>,
    /// The result type of the user-defined function that the node being bound calls.
    pub(crate) of_call: Option<Oid>,
    /// The declared types of the fields that a function in FROM returns.
    pub(crate) outputs: HashMap<ColId, Vec<Oid>>,
}

fn address(written: &Ast) -> usize {
    std::ptr::from_ref(written).addr()
}

impl Binder<'_> {
    /// The domain of an expression that is already bound.
    pub(crate) fn domain_of(&self, written: &Ast) -> Option<Oid> {
        self.written_domains
            .by_address
            .get(&address(written))
            .copied()
    }

    /// The type, if it is a domain or an array of one.
    pub(crate) fn as_domain(&self, declared: Oid) -> Option<Oid> {
        (self.base_type(declared).oid != declared).then_some(declared)
    }

    /// The declared type of a call of a user-defined function, or of one of its output parameters.
    pub(super) fn result_of_call(&self, value: &Expr) -> Option<Oid> {
        match value {
            Expr::Field { record, index, .. } => match &**record {
                Expr::Column(id, _) => self.written_domains.outputs.get(id)?.get(*index).copied(),
                Expr::UserCall { callee, .. } => callee.signature.columns.get(*index).copied(),
                _ => None,
            },
            Expr::UserCall { callee, .. } => Some(callee.signature.result),
            _ => None,
        }
    }

    /// The domain of a column, a variable, a scalar subquery, or a field or an element of one.
    pub(crate) fn domain_of_reference(&self, value: &Expr) -> Option<Oid> {
        match value {
            _ if let Some(declared) = self.result_of_call(value) => self.as_domain(declared),
            Expr::Cast {
                kind: CastKind::Collate(_),
                arg,
                ..
            } => self.domain_of_reference(arg),
            Expr::Column(id, _) => self.columns.domain(*id),
            Expr::Param(at, _) => self.visible_variables()?.types.get(*at)?.domain,
            Expr::Cast {
                kind: CastKind::Domain(domain),
                ..
            } => Some(domain.oid),
            Expr::Field { record, index, .. } => {
                self.as_domain(self.attributes_of(record.ty().oid)?.get(*index)?.declared)
            }
            Expr::Subscript {
                array,
                slice: false,
                ..
            } => {
                let array = self.domain_of_reference(array)?;
                array
                    .underlying_user_type()
                    .filter(|element| *element != array)
            }
            Expr::Subquery(query) if matches!(query.kind, SubqueryKind::Scalar) => {
                self.columns.domain(query.columns.first()?.id)
            }
            _ => None,
        }
    }

    /// The domain of a call of a built-in function that passes its arguments on.
    fn domain_of_built_in(&self, call: &Function) -> Option<Oid> {
        let FunctionArguments::List(list) = &call.args else {
            return None;
        };
        let mut all = list.args.iter().map(|own| match own {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(own)) => self.domain_of(own),
            _ => None,
        });
        match call.name.0.last()?.as_ident()?.value.as_str() {
            "coalesce" | "greatest" | "least" => common_domain(all),
            "lag" | "lead" | "first_value" | "last_value" | "nth_value" => {
                common_domain(all.step_by(2))
            }
            "array_agg" => Some(all.next()??.underlying_user_type()?.user_array()),
            "unnest" => all.next()??.underlying_user_type(),
            _ => None,
        }
    }

    /// Records the domain of an expression, from those of its operands.
    pub(super) fn note_domain(&mut self, written: &Ast, value: &Expr) {
        let of_call = self.written_domains.of_call.take();
        let domain = match (written, value) {
            (Ast::Function(_), _) if let Some(result) = of_call => self.as_domain(result),
            (Ast::Nested(inner) | Ast::Collate { expr: inner, .. }, _) => self.domain_of(inner),
            (
                Ast::Cast { data_type, .. },
                Expr::Cast {
                    kind: CastKind::Domain(_),
                    ..
                },
            ) => resolve_with_domain(data_type, self)
                .ok()
                .and_then(|(_, domain)| domain),
            (
                Ast::Case {
                    conditions,
                    else_result: Some(otherwise),
                    ..
                },
                _,
            ) => common_domain(
                conditions
                    .iter()
                    .map(|own| &own.result)
                    .chain([&**otherwise])
                    .map(|own| self.domain_of(own)),
            ),
            (Ast::Function(call), _) => self
                .domain_of_built_in(call)
                .filter(|own| self.base_type(*own).oid == value.ty().oid),
            (Ast::Array(array), _) => {
                common_domain(array.elem.iter().map(|own| self.domain_of(own)))
                    .and_then(Oid::underlying_user_type)
                    .map(Oid::user_array)
                    .filter(|own| self.base_type(*own).oid == value.ty().oid)
            }
            (
                Ast::Identifier(_)
                | Ast::CompoundIdentifier(_)
                | Ast::CompoundFieldAccess { .. }
                | Ast::Subquery(_)
                | Ast::TypedString(_)
                | Ast::Value(_),
                _,
            ) => self.domain_of_reference(value),
            _ => None,
        };
        let known = &mut self.written_domains.by_address;
        if let Some(domain) = domain {
            known.insert(address(written), domain);
        } else if !known.is_empty() {
            known.remove(&address(written));
        }
    }
}
