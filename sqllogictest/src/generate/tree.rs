//! A statement as a tree of text, with a shrinking rule at each node.
//!
//! Shrinking minimizes a statement that Pontoon and PostgreSQL answer differently. The tree has no grammar,
//! so a smaller tree may be invalid SQL; both servers then reject it and it is discarded.

use std::borrow::Cow;

use super::types::Type;

/// The kind of a node, which determines how it shrinks.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Role {
    /// Text and children; only the children shrink.
    Plain,
    /// An expression: shrinks to an expression of the same type within it, or to a constant.
    Value(Type),
    /// May be left out.
    Optional,
    /// Elements between separators, of which `least` must stay.
    List {
        separator: &'static str,
        least: usize,
    },
    /// Statements that are sent one after the other.
    Script,
    /// A select list.
    Outputs,
    /// A query: shrinks to a query within it.
    Query,
    /// A member of FROM: shrinks to a member within it.
    Relation,
    /// ORDER BY every output column, each in a form such as `{} DESC`; the number of columns is
    /// counted when the text is written.
    Order(Vec<&'static str>),
    /// Like `Order`, but written out as fixed text.
    Ordered,
}

/// A node.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tree {
    pub(super) role: Role,
    pub(super) parts: Vec<Part>,
}

/// A part of a node.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Part {
    Text(Cow<'static, str>),
    Tree(Tree),
}

impl Tree {
    /// Text that does not shrink.
    pub(super) fn text(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            role: Role::Plain,
            parts: vec![Part::Text(text.into())],
        }
    }

    /// Nothing.
    pub(super) fn empty() -> Self {
        Self {
            role: Role::Plain,
            parts: Vec::new(),
        }
    }

    /// `form` with each `{}` replaced by the next of `children`.
    pub(super) fn form(role: Role, form: &str, children: Vec<Self>) -> Self {
        let mut parts = Vec::with_capacity(children.len() * 2 + 1);
        let mut children = children.into_iter();
        for (index, text) in form.split("{}").enumerate() {
            if index > 0 {
                parts.extend(children.next().map(Part::Tree));
            }
            if !text.is_empty() {
                parts.push(Part::Text(text.to_owned().into()));
            }
        }
        Self { role, parts }
    }

    /// Elements between separators.
    pub(super) fn list(separator: &'static str, least: usize, elements: Vec<Self>) -> Self {
        Self {
            role: Role::List { separator, least },
            parts: elements.into_iter().map(Part::Tree).collect(),
        }
    }

    /// A clause that may be left out.
    pub(super) fn optional(form: &str, children: Vec<Self>) -> Self {
        Self::form(Role::Optional, form, children)
    }

    /// The statement's text.
    pub(super) fn sql(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, 0);
        out
    }

    /// The same text as a node that does not shrink: for expressions that must stay equal in two places.
    pub(super) fn frozen(&self) -> Self {
        Self::text(self.sql())
    }

    /// The query orders its rows by every column.
    pub(super) fn is_ordered(&self) -> bool {
        self.children().any(|child| match child.role {
            Role::Order(_) | Role::Ordered => true,
            Role::Optional | Role::Plain => child.is_ordered(),
            _ => false,
        })
    }

    /// Replaces every piece of text for which `by` has another.
    pub(super) fn replace_text(&mut self, by: &dyn Fn(&str) -> Option<String>) {
        for part in &mut self.parts {
            match part {
                Part::Text(text) => {
                    if let Some(other) = by(text) {
                        *text = other.into();
                    }
                }
                Part::Tree(tree) => tree.replace_text(by),
            }
        }
    }

    pub(super) fn children(&self) -> impl Iterator<Item = &Self> {
        self.parts.iter().filter_map(|part| match part {
            Part::Tree(tree) => Some(tree),
            Part::Text(_) => None,
        })
    }

    /// The number of nodes.
    pub(super) fn size(&self) -> usize {
        1 + self.children().map(Self::size).sum::<usize>()
    }

    /// The node with this number, counted in preorder from 0.
    pub(super) fn at_mut(&mut self, index: usize) -> Option<&mut Self> {
        let mut to_skip = index;
        self.nth_in_preorder(&mut to_skip)
    }

    /// The node reached by skipping `to_skip` nodes in preorder; decrements it for each node skipped.
    fn nth_in_preorder(&mut self, to_skip: &mut usize) -> Option<&mut Self> {
        if *to_skip == 0 {
            return Some(self);
        }
        *to_skip -= 1;
        self.parts.iter_mut().find_map(|part| match part {
            Part::Tree(tree) => tree.nth_in_preorder(to_skip),
            Part::Text(_) => None,
        })
    }

    /// How many columns a query returns.
    fn outputs(&self) -> usize {
        let found = self.children().find_map(|child| match child.role {
            Role::Outputs => Some(child.parts.len()),
            Role::Query => Some(child.outputs()),
            _ => None,
        });
        found.unwrap_or_default()
    }

    /// Appends the SQL text. `outputs` is the column count of the enclosing query, for `Role::Order`.
    fn write(&self, out: &mut String, outputs: usize) {
        let outputs = match self.role {
            Role::Query => self.outputs(),
            _ => outputs,
        };
        let separator = match &self.role {
            Role::List { separator, .. } => *separator,
            Role::Outputs => ", ",
            Role::Script => ";\n",
            Role::Order(forms) => {
                out.push_str(&order_by(forms, outputs));
                return;
            }
            _ => "",
        };
        for (index, part) in self.parts.iter().enumerate() {
            if index > 0 {
                out.push_str(separator);
            }
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Tree(tree) => tree.write(out, outputs),
            }
        }
    }
}

fn order_by(forms: &[&str], outputs: usize) -> String {
    let keys: Vec<String> = (1..=outputs)
        .map(|number| {
            let form = forms.get(number - 1).copied().unwrap_or("{}");
            form.replace("{}", &number.to_string())
        })
        .collect();
    format!(" ORDER BY {}", keys.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(items: &[&'static str]) -> Tree {
        let outputs = Tree {
            role: Role::Outputs,
            parts: items
                .iter()
                .map(|item| Part::Tree(Tree::text(*item)))
                .collect(),
        };
        let order = Tree {
            role: Role::Order(vec!["{} DESC"]),
            parts: Vec::new(),
        };
        Tree::form(
            Role::Query,
            "SELECT {}{}",
            vec![outputs, Tree::optional("{} LIMIT 1", vec![order])],
        )
    }

    #[test]
    fn order_by_lists_every_output_column() {
        assert_eq!(
            query(&["a", "b"]).sql(),
            "SELECT a, b ORDER BY 1 DESC, 2 LIMIT 1"
        );
        assert_eq!(query(&["a"]).sql(), "SELECT a ORDER BY 1 DESC LIMIT 1");
        assert!(query(&["a"]).is_ordered());
    }

    #[test]
    fn nodes_are_indexed_in_preorder() {
        let mut tree = query(&["a", "b"]);
        assert_eq!(tree.size(), 6);
        let node = tree.at_mut(3).map(|node| node.sql());
        assert_eq!(node.as_deref(), Some("b"));
        assert!(tree.at_mut(6).is_none());
    }
}
