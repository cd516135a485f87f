//! [`NodeId`]: identifies a syntax node by one of its tokens, its *anchor*, and its height above that token.
//!
//! The id is computed from the node, so it takes no space and survives a move or a clone. A token's location
//! includes the number of its text, so the nodes of a statement differ from those of the views that it reads.

use std::hash::{DefaultHasher, Hash, Hasher};

use pontoon_base::stack::with_stack;
use sqlparser::ast::{
    ArrayElemTypeDef, DataType, Expr, Ident, InTarget, ObjectName, Query, Select, SelectItem,
    SetExpr, TableFactor,
};
use sqlparser::tokenizer::{Location, Span};

/// Tells a written node from all others of its type in this process. It is never stored or sent. The comparisons
/// into which BETWEEN SYMMETRIC expands are not written, and share ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(Identity);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Anchored(Anchor),
    /// The hash of a node that keeps no token, such as `ROW()`. It has no name, so its place does not matter.
    Constant(u64),
}

/// A token of a node, and the number of levels between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Anchor {
    token: Location,
    height: usize,
}

impl Anchor {
    fn at(span: Span) -> Option<Self> {
        (span != Span::empty()).then_some(Self {
            token: span.start,
            height: 0,
        })
    }

    fn of_parent(self) -> Self {
        Self {
            height: self.height + 1,
            ..self
        }
    }
}

/// A part of a syntax tree that has an id.
pub trait SyntaxNode: Hash {
    /// A token of the node itself, or else the anchor of its first child that has one.
    fn anchor(&self) -> Option<Anchor>;

    /// The node's id. Takes time in proportion to the height above the anchor.
    fn id(&self) -> NodeId {
        NodeId(match self.anchor() {
            Some(anchor) => Identity::Anchored(anchor),
            None => {
                let mut hasher = DefaultHasher::new();
                self.hash(&mut hasher);
                Identity::Constant(hasher.finish())
            }
        })
    }
}

fn first<'e>(children: impl IntoIterator<Item = &'e Expr>) -> Option<Anchor> {
    children.into_iter().find_map(Expr::anchor)
}

impl SyntaxNode for Ident {
    fn anchor(&self) -> Option<Anchor> {
        Anchor::at(self.span)
    }
}

impl SyntaxNode for ObjectName {
    fn anchor(&self) -> Option<Anchor> {
        self.0.last()?.as_ident()?.anchor().map(Anchor::of_parent)
    }
}

impl SyntaxNode for DataType {
    fn anchor(&self) -> Option<Anchor> {
        match self {
            Self::Custom(name, _) => name.anchor(),
            Self::Array(ArrayElemTypeDef::SquareBracket(element, _)) => element.anchor(),
            _ => None,
        }
        .map(Anchor::of_parent)
    }
}

impl SyntaxNode for Select {
    fn anchor(&self) -> Option<Anchor> {
        Anchor::at(self.select_token.0.span).or_else(|| match self.projection.first()? {
            // In `TABLE t`, the wildcard has the keyword.
            SelectItem::Wildcard(star) => Anchor::at(star.wildcard_token.0.span),
            _ => None,
        })
    }
}

impl SyntaxNode for SetExpr {
    fn anchor(&self) -> Option<Anchor> {
        with_stack(|| match self {
            Self::Select(select) => select.anchor(),
            Self::Query(query) => query.anchor(),
            Self::SetOperation { left, right, .. } => left.anchor().or_else(|| right.anchor()),
            Self::Values(values) => first(values.rows.iter().flat_map(|row| &row.content)),
            _ => None,
        })
        .map(Anchor::of_parent)
    }
}

impl SyntaxNode for Query {
    fn anchor(&self) -> Option<Anchor> {
        self.body.anchor().map(Anchor::of_parent)
    }
}

impl SyntaxNode for TableFactor {
    fn anchor(&self) -> Option<Anchor> {
        with_stack(|| match self {
            Self::Table { name, .. } | Self::Function { name, .. } => name.anchor(),
            Self::Derived { alias, .. } => alias.as_ref()?.name.anchor(),
            Self::NestedJoin {
                table_with_joins, ..
            } => table_with_joins.relation.anchor(),
            Self::TableFunction { expr, .. } => expr.anchor(),
            Self::UNNEST { array_exprs, .. } => first(array_exprs),
            _ => None,
        })
        .map(Anchor::of_parent)
    }
}

impl SyntaxNode for Expr {
    fn anchor(&self) -> Option<Anchor> {
        with_stack(|| match self {
            Self::Identifier(name) | Self::Prefixed { prefix: name, .. } => name.anchor(),
            Self::CompoundIdentifier(parts) => parts.first()?.anchor(),
            Self::Value(value) => Anchor::at(value.span),
            Self::TypedString(typed) => Anchor::at(typed.value.span),
            Self::Function(call) => call.name.anchor(),
            Self::Cast { data_type, .. } => data_type.anchor(),
            Self::Collate { collation, .. } => collation.anchor(),
            Self::Case {
                case_token: token, ..
            }
            | Self::Wildcard(token)
            | Self::QualifiedWildcard(_, token) => Anchor::at(token.0.span),
            Self::Subquery(subquery) | Self::Exists { subquery, .. } => subquery.anchor(),
            Self::In {
                expr,
                target: InTarget::Subquery(subquery),
                ..
            } => expr.anchor().or_else(|| subquery.anchor()),
            Self::Nested(expr)
            | Self::Prior(expr)
            | Self::UnaryOp { expr, .. }
            | Self::CompoundFieldAccess { root: expr, .. }
            | Self::IsNull(expr)
            | Self::IsNotNull(expr)
            | Self::IsTrue(expr)
            | Self::IsNotTrue(expr)
            | Self::IsFalse(expr)
            | Self::IsNotFalse(expr)
            | Self::IsUnknown(expr)
            | Self::IsNotUnknown(expr) => expr.anchor(),
            // Chains of operators nest to the left, so the right operand has the nearer token.
            Self::BinaryOp { left, right, .. }
            | Self::AnyOp { left, right, .. }
            | Self::AllOp { left, right, .. }
            | Self::IsDistinctFrom(left, right)
            | Self::IsNotDistinctFrom(left, right) => first([&**right, left]),
            Self::Between {
                expr, low, high, ..
            } => first([&**expr, low, high]),
            Self::In {
                expr,
                target: InTarget::List(list),
                ..
            } => expr.anchor().or_else(|| first(list)),
            Self::Tuple(values) | Self::Struct { values, .. } => first(values),
            Self::Array(array) => first(&array.elem),
            Self::GroupingSets(sets) | Self::Rollup(sets) | Self::Cube(sets) => {
                first(sets.iter().flatten())
            }
            _ => None,
        })
        .map(Anchor::of_parent)
    }
}
