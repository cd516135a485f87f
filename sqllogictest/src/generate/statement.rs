//! A generated test input: a statement, a prepared statement, or a script of several statements ("steps").

use std::collections::HashMap;

use super::session::{Calls, Request};
use super::tree::{Role, Tree};
use super::types::{Type, literal};

/// The value of a parameter as text; `None` is NULL.
type Argument = Option<&'static str>;

/// Statements and how they are sent.
#[derive(Debug, Clone)]
pub(super) struct Statement {
    /// A statement, or a [`Role::Script`] of several.
    pub(super) tree: Tree,
    pub(super) prepared: Option<Prepared>,
}

/// A prepared statement's parameters, and the calls of it.
#[derive(Debug, Clone)]
pub(super) struct Prepared {
    pub(super) types: Vec<Type>,
    /// The parameter values of each execution.
    pub(super) calls: Vec<Vec<Argument>>,
    /// The parameter values are sent in binary format.
    pub(super) sends_binary: bool,
    pub(super) returns_binary: bool,
}

/// PostgreSQL's binary form of each value, by type name and text form.
pub(super) type Encodings = HashMap<(&'static str, &'static str), Vec<u8>>;

impl Statement {
    pub(super) fn new(tree: Tree) -> Self {
        Self {
            tree,
            prepared: None,
        }
    }

    /// Whether it has several steps, which may change tables or the session.
    pub(super) fn is_script(&self) -> bool {
        self.tree.role == Role::Script
    }

    /// The parts that are sent one after the other.
    pub(super) fn steps(&self) -> Vec<&Tree> {
        match self.is_script() {
            true => self.tree.children().collect(),
            false => vec![&self.tree],
        }
    }

    /// Smaller ways to send it: without parameters, with fewer calls, as text.
    pub(super) fn simpler(&self) -> Vec<Self> {
        let Some(prepared) = &self.prepared else {
            return Vec::new();
        };
        let mut found: Vec<Self> = prepared
            .calls
            .iter()
            .map(|call| self.inlined(&prepared.types, call))
            .collect();
        let mut with = |prepared| {
            found.push(Self {
                prepared: Some(prepared),
                tree: self.tree.clone(),
            });
        };
        if prepared.sends_binary {
            with(Prepared {
                sends_binary: false,
                ..prepared.clone()
            });
        }
        if prepared.returns_binary {
            with(Prepared {
                returns_binary: false,
                ..prepared.clone()
            });
        }
        if prepared.calls.len() > 1 {
            for index in 0..prepared.calls.len() {
                let mut fewer = prepared.clone();
                fewer.calls.remove(index);
                with(fewer);
            }
        }
        found
    }

    /// The statement with a call's values in place of the parameters.
    fn inlined(&self, types: &[Type], call: &[Argument]) -> Self {
        let mut tree = self.tree.clone();
        tree.replace_text(&|text: &str| {
            text.contains('$').then(|| {
                with_values(text, &|index| {
                    let ty = *types.get(index)?;
                    Some(match call.get(index)? {
                        Some(value) => literal(ty, value),
                        None => format!("NULL::{}", ty.sql()),
                    })
                })
            })
        });
        Self::new(tree)
    }

    /// The request for one step, with its parameter values encoded.
    pub(super) fn request(&self, step: &Tree, encodings: &Encodings) -> Request {
        let calls = self.prepared.as_ref().map(|prepared| {
            let argument = |(ty, value): (&Type, &Argument)| {
                let value = (*value)?;
                Some(match prepared.sends_binary {
                    true => encodings
                        .get(&(ty.sql(), value))
                        .cloned()
                        .unwrap_or_default(),
                    false => value.as_bytes().to_vec(),
                })
            };
            let arguments = prepared
                .calls
                .iter()
                .map(|call| prepared.types.iter().zip(call).map(argument).collect());
            Calls {
                types: prepared.types.iter().map(|ty| ty.oid()).collect(),
                arguments: arguments.collect(),
                sends_binary: prepared.sends_binary,
                returns_binary: prepared.returns_binary,
            }
        });
        Request {
            sql: step.sql(),
            calls,
        }
    }

    /// Its text for psql, with comments for the parts that psql cannot send.
    pub(super) fn script(&self) -> String {
        let mut out = String::new();
        if let Some(prepared) = &self.prepared {
            let form = |is_binary| if is_binary { "binary" } else { "text" };
            let types: Vec<&str> = prepared.types.iter().map(|ty| ty.sql()).collect();
            out.push_str(&format!(
                "-- Prepared: parameters ({}) as {}, results as {}, called with {:?}\n",
                types.join(", "),
                form(prepared.sends_binary),
                form(prepared.returns_binary),
                prepared.calls
            ));
        }
        for step in self.steps() {
            out.push_str(&step.sql());
            out.push_str(";\n");
        }
        out
    }
}

/// A text with values in place of `$1` and its like.
fn with_values(text: &str, value: &dyn Fn(usize) -> Option<String>) -> String {
    let mut pieces = text.split('$');
    let mut out = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let end = piece
            .find(|letter: char| !letter.is_ascii_digit())
            .unwrap_or(piece.len());
        let (number, rest) = piece.split_at(end);
        let index = number
            .parse::<usize>()
            .ok()
            .and_then(|number| number.checked_sub(1));
        match index.and_then(value) {
            Some(value) => out.push_str(&value),
            None => out.push_str(&format!("${number}")),
        }
        out.push_str(rest);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_become_constants() {
        let statement = Statement::new(Tree::text("SELECT $1, a ~ 'x$' AND b = $12 OR $2"));
        let call = [Some("7"), None];
        let sql = statement
            .inlined(&[Type::Int4, Type::Bool], &call)
            .tree
            .sql();
        assert_eq!(sql, "SELECT '7'::int4, a ~ 'x$' AND b = $12 OR NULL::bool");
    }
}
