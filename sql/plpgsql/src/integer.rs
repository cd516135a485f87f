//! [`IntegerExpression`]: a simple expression of integers and booleans, computed on machine words.
//!
//! Invariant: it has no effects, and gives either the value of its [`Expr`] or none. For a NULL, an overflow or a
//! division by zero it gives none, and the interpreter evaluates the `Expr` instead.

use pontoon_bind::tree::{CastKind, Expr};
use pontoon_types::registry::{Arithmetic, Comparison, Function, Meaning};
use pontoon_types::{Datum, Oid};

use super::assign::Variable;

/// Deeper expressions have no such form, which bounds the recursion.
const DEPTH_MAX: usize = 16;

type Operation = fn(i64, i64) -> Option<i64>;

/// The operation of a built-in function such as `int48pl`.
fn operation(function: &Function) -> Option<Operation> {
    Some(match function.meaning() {
        Meaning::Arithmetic(Arithmetic::Add) => i64::checked_add,
        Meaning::Arithmetic(Arithmetic::Subtract) => i64::checked_sub,
        Meaning::Arithmetic(Arithmetic::Multiply) => i64::checked_mul,
        Meaning::Arithmetic(Arithmetic::Divide) => i64::checked_div,
        Meaning::Arithmetic(Arithmetic::Remainder) => i64::checked_rem,
        Meaning::Comparison(Comparison::Eq) => |a, b| Some((a == b).into()),
        Meaning::Comparison(Comparison::Ne) => |a, b| Some((a != b).into()),
        Meaning::Comparison(Comparison::Lt) => |a, b| Some((a < b).into()),
        Meaning::Comparison(Comparison::Le) => |a, b| Some((a <= b).into()),
        Meaning::Comparison(Comparison::Gt) => |a, b| Some((a > b).into()),
        Meaning::Comparison(Comparison::Ge) => |a, b| Some((a >= b).into()),
        _ => return None,
    })
}

/// The type of a word.
#[derive(Clone, Copy)]
enum Width {
    Bool,
    Int2,
    Int4,
    Int8,
}

impl Width {
    fn of(ty: Oid) -> Option<Self> {
        Some(match ty {
            Oid::BOOL => Self::Bool,
            Oid::INT2 => Self::Int2,
            Oid::INT4 => Self::Int4,
            Oid::INT8 => Self::Int8,
            _ => return None,
        })
    }

    fn holds(self, word: i64) -> bool {
        match self {
            Self::Int2 => i16::try_from(word).is_ok(),
            Self::Int4 => i32::try_from(word).is_ok(),
            Self::Bool | Self::Int8 => true,
        }
    }
}

fn word_of(value: &Datum) -> Option<i64> {
    match *value {
        Datum::Bool(own) => Some(own.into()),
        Datum::Int2(own) => Some(own.into()),
        Datum::Int4(own) => Some(own.into()),
        Datum::Int8(own) => Some(own),
        _ => None,
    }
}

/// Overwrites an integer in place. Returns false if `place` holds none, or its type cannot hold the word.
pub(super) fn overwrite(place: &mut Datum, word: i64) -> bool {
    match place {
        Datum::Int2(own) => word.try_into().map(|new| *own = new).is_ok(),
        Datum::Int4(own) => word.try_into().map(|new| *own = new).is_ok(),
        Datum::Int8(own) => {
            *own = word;
            true
        }
        _ => false,
    }
}

enum Node {
    Constant(i64),
    Slot(usize),
    Binary(Operation, Box<[Node; 2]>, Width),
    Cast(Box<Node>, Width),
    /// AND, which the first operand with the word 0 decides, or OR, which the first with 1 does.
    Decided(Vec<Node>, i64),
}

impl Node {
    fn of(expr: &Expr, depth: usize) -> Option<Self> {
        let (width, depth) = (Width::of(expr.ty().oid)?, depth.checked_sub(1)?);
        let all = |operands: &[Expr]| {
            operands
                .iter()
                .map(|own| Self::of(own, depth))
                .collect::<Option<Vec<_>>>()
        };
        Some(match expr {
            Expr::Const(value, _) => Self::Constant(word_of(value)?),
            Expr::Column(slot, _) => Self::Slot(slot.0 as usize),
            Expr::Call { function, args, .. } => {
                Self::Binary(operation(function)?, all(args)?.try_into().ok()?, width)
            }
            Expr::Cast {
                arg,
                kind: CastKind::Function(function),
                ..
            } if function.meaning() == Meaning::IntegerCast => {
                Self::Cast(Box::new(Self::of(arg, depth)?), width)
            }
            Expr::And(operands) => Self::Decided(all(operands)?, 0),
            Expr::Or(operands) => Self::Decided(all(operands)?, 1),
            _ => return None,
        })
    }

    fn word(&self, variables: &[Variable]) -> Option<i64> {
        match self {
            Self::Constant(word) => Some(*word),
            Self::Slot(slot) => word_of(&variables.get(*slot)?.value),
            Self::Binary(operation, operands, width) => {
                let [left, right] = &**operands;
                operation(left.word(variables)?, right.word(variables)?)
                    .filter(|own| width.holds(*own))
            }
            Self::Cast(operand, width) => operand.word(variables).filter(|own| width.holds(*own)),
            Self::Decided(operands, deciding) => {
                for operand in operands {
                    if operand.word(variables)? == *deciding {
                        return Some(*deciding);
                    }
                }
                Some(1 - deciding)
            }
        }
    }
}

pub(super) struct IntegerExpression {
    root: Node,
    is_boolean: bool,
}

impl IntegerExpression {
    /// The form of an expression whose columns are the slots of variables, if it has one.
    pub(super) fn of(expr: &Expr) -> Option<Self> {
        Some(Self {
            root: Node::of(expr, DEPTH_MAX)?,
            is_boolean: expr.ty().oid == Oid::BOOL,
        })
    }

    /// The value of an expression of an integer type.
    pub(super) fn integer(&self, variables: &[Variable]) -> Option<i64> {
        self.root.word(variables).filter(|_| !self.is_boolean)
    }

    /// The value of a boolean expression.
    pub(super) fn truth(&self, variables: &[Variable]) -> Option<bool> {
        let word = self.root.word(variables).filter(|_| self.is_boolean);
        word.map(|own| own != 0)
    }
}
