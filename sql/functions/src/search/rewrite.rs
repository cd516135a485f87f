//! Transformations of a `tsquery`: `ts_rewrite`, which replaces a part of it, and `querytree`.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_base::stack::with_ample_stack;
use pontoon_types::search::order::operator_tag;
use pontoon_types::search::query::{Connective, QueryTree, Term, TextQuery};

/// A query in which a chain of `&` or of `|` is one node, so that its operands can be matched in any order.
#[derive(Clone)]
enum FlatQuery<'a> {
    Term(&'a Term),
    /// `None` is a negation. The operands are listed from right to left.
    Operator(Option<Connective>, Vec<Self>),
    /// A substitute, in which nothing is replaced.
    Replaced(Box<Self>),
}

impl<'a> FlatQuery<'a> {
    fn of(tree: &'a QueryTree, joins_chains: bool) -> Self {
        match tree {
            QueryTree::Term(term) => Self::Term(term),
            QueryTree::Not(operand) => Self::Operator(None, vec![Self::of(operand, joins_chains)]),
            QueryTree::Pair(connective, left, right) => {
                let is_chain = joins_chains && !matches!(connective, Connective::Phrase(_));
                let operands =
                    [right, left]
                        .into_iter()
                        .flat_map(|side| match Self::of(side, joins_chains) {
                            Self::Operator(same, inner)
                                if is_chain && same == Some(*connective) =>
                            {
                                inner
                            }
                            other => vec![other],
                        });
                Self::Operator(Some(*connective), operands.collect())
            }
        }
    }

    /// The order that PostgreSQL gives the operands of a chain.
    fn order(&self, other: &Self) -> Ordering {
        let distance = |connective: &Option<Connective>| match connective {
            Some(Connective::Phrase(distance)) => *distance,
            _ => 0,
        };
        match (self, other) {
            (Self::Replaced(inner), _) => inner.order(other),
            (_, Self::Replaced(inner)) => self.order(inner),
            (Self::Term(a), Self::Term(b)) => a.key().cmp(&b.key()),
            (Self::Term(_), _) => Ordering::Greater,
            (_, Self::Term(_)) => Ordering::Less,
            (Self::Operator(a, own), Self::Operator(b, theirs)) => {
                let mut operands = own.iter().zip(theirs).map(|(a, b)| a.order(b));
                (operator_tag(*a), theirs.len())
                    .cmp(&(operator_tag(*b), own.len()))
                    .then_with(|| {
                        operands
                            .find(|order| order.is_ne())
                            .unwrap_or(Ordering::Equal)
                    })
                    .then(distance(b).cmp(&distance(a)))
            }
        }
    }

    fn sort(&mut self) -> Result<(), SqlError> {
        interrupt::check()?;
        match self {
            Self::Term(_) => {}
            Self::Replaced(inner) => inner.sort()?,
            Self::Operator(connective, operands) => {
                operands.iter_mut().try_for_each(Self::sort)?;
                if !matches!(connective, Some(Connective::Phrase(_))) {
                    interrupt::sort_by(operands, Self::order)?;
                }
            }
        }
        Ok(())
    }

    /// Removes the operands of `target` from its own, if it has the same operator and all of them.
    fn remove_operands(&mut self, target: &Self) -> bool {
        let (Self::Operator(own, operands), Self::Operator(theirs, wanted)) = (self, target) else {
            return false;
        };
        if own != theirs || operands.len() <= wanted.len() {
            return false;
        }
        let mut wanted = wanted.iter().peekable();
        let others = operands
            .iter()
            .filter(|operand| wanted.next_if(|next| next.order(operand).is_eq()).is_none());
        let others = others.cloned().collect();
        let has_all = wanted.peek().is_none();
        if has_all {
            *operands = others;
        }
        has_all
    }

    /// Replaces each occurrence of `target` by `substitute`, or removes it if there is no substitute. Returns
    /// `None` if nothing remains.
    fn replace(
        mut self,
        target: &Self,
        substitute: Option<&Self>,
    ) -> Result<Option<Self>, SqlError> {
        interrupt::check()?;
        if matches!(self, Self::Replaced(_)) {
            return Ok(Some(self));
        } else if self.order(target).is_eq() {
            return Ok(substitute.cloned());
        }
        if self.remove_operands(target)
            && let Self::Operator(_, operands) = &mut self
        {
            operands.extend(substitute.cloned());
            self.sort()?;
        }
        let Self::Operator(connective, operands) = self else {
            return Ok(Some(self));
        };
        let operands = operands
            .into_iter()
            .filter_map(|each| each.replace(target, substitute).transpose());
        let mut operands = operands.collect::<Result<Vec<_>, _>>()?;
        Ok(match operands.len() {
            0 => None,
            1 if connective.is_some() => operands.pop(),
            _ => Some(Self::Operator(connective, operands)),
        })
    }

    /// A chain becomes pairs: its first operand is joined with the second, then with the others from the last.
    fn to_query(&self) -> Result<TextQuery, SqlError> {
        match self {
            Self::Term(term) => Ok(TextQuery::term((*term).clone())),
            Self::Replaced(inner) => inner.to_query(),
            Self::Operator(connective, operands) => {
                let mut operands = operands.iter().take(2).chain(operands.iter().skip(2).rev());
                let first = operands
                    .next()
                    .map_or(Ok(TextQuery::default()), Self::to_query)?;
                match connective {
                    Some(connective) => operands.try_fold(first, |right, left| {
                        left.to_query()?.join(*connective, right)
                    }),
                    None => first.negated(),
                }
            }
        }
    }
}

pub(super) fn rewrite(
    query: TextQuery,
    target: &TextQuery,
    substitute: &TextQuery,
) -> Result<TextQuery, SqlError> {
    let (Some(tree), Some(target)) = (&query.tree, &target.tree) else {
        return Ok(query);
    };
    with_ample_stack(|| {
        let (mut tree, mut target) = (FlatQuery::of(tree, true), FlatQuery::of(target, true));
        tree.sort()?;
        target.sort()?;
        let substitute = substitute.tree.as_ref();
        let substitute =
            substitute.map(|tree| FlatQuery::Replaced(Box::new(FlatQuery::of(tree, false))));
        let result = tree.replace(&target, substitute.as_ref())?;
        result.map_or(Ok(TextQuery::default()), |tree| tree.to_query())
    })
}

/// The part of a query that an index can search for; `None` if any document may match.
pub(super) fn without_negations(tree: QueryTree) -> Option<QueryTree> {
    match tree {
        QueryTree::Term(_) => Some(tree),
        QueryTree::Not(_) => None,
        QueryTree::Pair(connective, left, right) => {
            match (without_negations(*left), without_negations(*right)) {
                (Some(left), Some(right)) => {
                    Some(QueryTree::Pair(connective, Box::new(left), Box::new(right)))
                }
                (left, right) => left.or(right).filter(|_| connective != Connective::Or),
            }
        }
    }
}
