//! Writes the canonical text of a JSON path: the normalized form in which a `jsonpath` is stored and shown.

use pontoon_base::stack::with_stack;

use super::item::Item;
use super::tree::{
    Arithmetic, COMPARISONS, JsonPath, LAST_LEVEL, PathExpr, PathStep, Predicate, Source,
};
use crate::json::quote;

/// How tightly the operator of an expression binds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Binding {
    /// The context inside parentheses or brackets, where no operator needs further parentheses.
    None,
    Or,
    And,
    Comparison,
    Sum,
    Product,
    Sign,
    /// An expression without an operator, or one that writes its own parentheses.
    Atom,
}

impl JsonPath {
    pub fn to_text(&self) -> String {
        let mut out = String::from(if self.is_lax { "" } else { "strict " });
        self.root.write(Binding::Sign, &mut out);
        out
    }
}

fn write_infix([left, right]: &[PathExpr; 2], symbol: &str, binding: Binding, out: &mut String) {
    left.write(binding, out);
    out.extend([" ", symbol, " "]);
    right.write(binding, out);
}

fn write_enclosed(opening: &str, inner: &PathExpr, closing: &str, out: &mut String) {
    out.push_str(opening);
    inner.write(Binding::None, out);
    out.push_str(closing);
}

impl PathExpr {
    fn binding(&self) -> Binding {
        match &self.source {
            Source::Sign(..) => Binding::Sign,
            Source::Arithmetic(Arithmetic::Add | Arithmetic::Subtract, _) => Binding::Sum,
            Source::Arithmetic(..) => Binding::Product,
            Source::Predicate(predicate) => match **predicate {
                Predicate::Or(_) => Binding::Or,
                Predicate::And(_) => Binding::And,
                Predicate::Compare(..) | Predicate::StartsWith(_) => Binding::Comparison,
                _ => Binding::Atom,
            },
            _ => Binding::Atom,
        }
    }

    /// Writes it as an operand of an operator with the binding `context`.
    fn write(&self, context: Binding, out: &mut String) {
        let binding = self.binding();
        let has_parentheses = match &self.source {
            Source::Literal(Item::Number(_)) => !self.steps.is_empty(),
            Source::Sign(..) | Source::Arithmetic(..) | Source::Predicate(_)
                if !self.steps.is_empty() =>
            {
                true
            }
            // `like_regex` gets parentheses only in the context `Sign`, which is also that of the whole path.
            Source::Predicate(predicate) if matches!(**predicate, Predicate::LikeRegex(..)) => {
                context == Binding::Sign
            }
            _ => binding <= context,
        };
        with_stack(|| {
            out.extend(has_parentheses.then_some('('));
            self.source.write(binding, out);
            out.extend(has_parentheses.then_some(')'));
            self.steps.iter().for_each(|step| step.write(out));
        });
    }
}

impl Source {
    fn write(&self, binding: Binding, out: &mut String) {
        match self {
            Self::Literal(item) => item.to_json().write(out),
            Self::Root => out.push('$'),
            Self::Current => out.push('@'),
            Self::Last => out.push_str("last"),
            Self::Variable(name) => {
                out.push('$');
                quote(name, out);
            }
            Self::Sign(sign, operand) => {
                out.push_str(sign.symbol());
                operand.write(binding, out);
            }
            Self::Arithmetic(operator, both) => write_infix(both, operator.symbol(), binding, out),
            Self::Predicate(predicate) => predicate.write(binding, out),
        }
    }
}

impl Predicate {
    fn write(&self, binding: Binding, out: &mut String) {
        match self {
            Self::And(both) => write_infix(both, "&&", binding, out),
            Self::Or(both) => write_infix(both, "||", binding, out),
            Self::Not(inner) => write_enclosed("!(", inner, ")", out),
            Self::IsUnknown(inner) => write_enclosed("(", inner, ") is unknown", out),
            Self::Exists(inner) => write_enclosed("exists (", inner, ")", out),
            Self::Compare(meaning, both) => {
                let found = COMPARISONS.iter().find(|(_, known)| known == meaning);
                write_infix(both, found.map_or("", |(symbol, _)| symbol), binding, out);
            }
            Self::StartsWith(both) => write_infix(both, "starts with", binding, out),
            Self::LikeRegex(text, regex) => {
                text.write(Binding::Sign, out);
                out.push_str(" like_regex ");
                quote(&regex.pattern, out);
                if !regex.flags.is_empty() {
                    out.push_str(" flag ");
                    quote(&regex.flags, out);
                }
            }
        }
    }
}

impl PathStep {
    fn write(&self, out: &mut String) {
        let level = |level: &u32| match *level {
            LAST_LEVEL => "last".to_owned(),
            level => level.to_string(),
        };
        match self {
            Self::Member(key) => {
                out.push('.');
                quote(key, out);
            }
            Self::Members => out.push_str(".*"),
            Self::Elements => out.push_str("[*]"),
            Self::Subscripts(ranges) => {
                for (index, (from, to)) in ranges.iter().enumerate() {
                    write_enclosed(if index == 0 { "[" } else { "," }, from, "", out);
                    to.iter().for_each(|to| write_enclosed(" to ", to, "", out));
                }
                out.push(']');
            }
            Self::Descendants(0, LAST_LEVEL) => out.push_str(".**"),
            Self::Descendants(first, last) if first == last => {
                out.extend([".**{", &level(first), "}"]);
            }
            Self::Descendants(first, last) => {
                out.extend([".**{", &level(first), " to ", &level(last), "}"]);
            }
            Self::Filter(predicate) => write_enclosed("?(", predicate, ")", out),
            Self::Method(method) => out.extend([".", method.name(), "()"]),
            Self::Conversion(to, digits) => {
                let digits = Vec::from_iter(digits.iter().map(i32::to_string)).join(",");
                out.extend([".", to.name(), "(", &digits, ")"]);
            }
            Self::DateTime(template) => {
                out.push_str(".datetime(");
                template.iter().for_each(|template| quote(template, out));
                out.push(')');
            }
        }
    }
}
