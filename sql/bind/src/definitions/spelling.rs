//! The syntax that an expression is printed with although its bound form does not show it: `CURRENT_DATE` binds
//! as a cast of `now()`, `NULLIF` as a CASE, and `TRIM(BOTH FROM x)` as a call of `btrim`.
//!
//! Equal expressions of one definition share the spelling of the first that has one.

use pontoon_base::error::SqlError;
use pontoon_parse::SyntaxNode;
use pontoon_parse::forms::{NamedOperator, is_keyword_call};
use pontoon_types::registry::{Comparison, Meaning};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{
    AccessExpr, Expr as Ast, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator,
    FunctionArguments, Value,
};

use super::deparse::{Deparser, identifier};
use crate::analysis::same::same;
use crate::context::Binder;
use crate::expressions::call::split_among;
use crate::expressions::expr::row_items;
use crate::routines::user_function::stored_name_of;
use crate::tree::Expr;

/// The keywords that can have a precision.
const TIME_KEYWORDS: [&str; 4] = [
    "current_timestamp",
    "current_time",
    "localtimestamp",
    "localtime",
];

#[derive(PartialEq, Eq)]
pub(crate) enum Spelling {
    /// The whole text, such as `CURRENT_TIMESTAMP(3)`.
    Keyword(String),
    /// A call with keywords between its arguments.
    KeywordCall,
    NullIf,
    /// `CASE operand WHEN value`.
    SimpleCase,
    /// A call whose arguments at these indexes are literals that need no type, as in `concat(a, 'x')`.
    UntypedArguments(Vec<usize>),
    /// A call without its defaults: for each written argument its label, such as `days => `, and its parameter.
    Arguments(Vec<(String, usize)>),
    /// `ROW(a, b) < ROW(c, d)`, with its operator.
    RowComparison(String),
    /// A field of a record that has no composite type.
    Field(String),
}

fn spelling_of(written: &Ast, bound: &Expr) -> Option<Spelling> {
    let call = match written {
        Ast::Case { operand, .. } => return operand.as_ref().map(|_| Spelling::SimpleCase),
        Ast::BinaryOp { left, op, right } => {
            row_items(left).and(row_items(right))?;
            let name = NamedOperator::of(op)?.name;
            return matches!(name, "<" | "<=" | ">" | ">=")
                .then(|| Spelling::RowComparison(name.to_owned()));
        }
        Ast::CompoundFieldAccess { access_chain, .. }
            if let Some(AccessExpr::Dot(Ast::Identifier(name))) = access_chain.last()
                && matches!(bound, Expr::Field { record, .. } if record.ty().oid == Oid::RECORD) =>
        {
            return Some(Spelling::Field(identifier(&name.value)));
        }
        Ast::Function(call) if is_keyword_call(call) => return Some(Spelling::KeywordCall),
        Ast::Function(call)
            if let Expr::Call { function, .. } = bound
                && function.variadic == Some(Oid::ANY)
                && !function.properties.is_internal =>
        {
            let is_literal = |arg: &Ast| matches!(arg, Ast::Value(own) if matches!(own.value, Value::SingleQuotedString(_) | Value::Null));
            let args = split_among(call, &[]).ok()?.args.into_iter().enumerate();
            let untyped = args
                .skip(function.args.len())
                .filter(|(_, arg)| is_literal(arg));
            let untyped = Vec::from_iter(untyped.map(|(at, _)| at));
            return (!untyped.is_empty()).then_some(Spelling::UntypedArguments(untyped));
        }
        Ast::Function(call) if call.name.0.len() == 1 => call,
        _ => return None,
    };
    let name = call.name.0.first()?.as_ident();
    let name = &*name.filter(|name| name.quote_style.is_none())?.value;
    match (name, &call.args, bound.ty().typmod) {
        (_, FunctionArguments::None, _) => Some(Spelling::Keyword(name.to_uppercase())),
        ("nullif", ..) => Some(Spelling::NullIf),
        (_, _, digits @ 0..) if TIME_KEYWORDS.contains(&name) => Some(Spelling::Keyword(format!(
            "{}({digits})",
            name.to_uppercase()
        ))),
        _ => None,
    }
}

/// The operands of the comparison that a NULLIF or a simple CASE is bound to.
fn compared(test: &Expr) -> Option<&[Expr; 2]> {
    match test {
        Expr::Call { args, .. } => args.as_slice().try_into().ok(),
        _ => None,
    }
}

/// The spellings that the bound form of an expression suggests, for one whose syntax was not recorded.
pub(crate) fn evident_spellings(e: &Expr) -> Vec<(Expr, Spelling)> {
    let (mut pending, mut found) = (vec![e], Vec::new());
    while let Some(e) = pending.pop() {
        match e {
            Expr::Case {
                whens,
                otherwise: Some(value),
                ..
            } if let [(Expr::Call { function, args, .. }, Expr::Const(Datum::Null, _))] =
                whens.as_slice()
                && function.meaning() == Meaning::Comparison(Comparison::Eq)
                && args.first().is_some_and(|left| same(left, value)) =>
            {
                found.push((e.clone(), Spelling::NullIf));
            }
            Expr::Call { function, .. } if function.properties.is_internal => {
                found.push((e.clone(), Spelling::KeywordCall));
            }
            _ => {}
        }
        e.for_each_child(&mut |child| pending.push(child));
    }
    found
}

/// The pairs of fields in the bound form of a row comparison, `a < c OR a = c AND b < d`.
fn compared_fields(mut test: &Expr) -> Option<Vec<&[Expr; 2]>> {
    let mut pairs = Vec::new();
    while let Expr::Or(cases) = test
        && let [decides, Expr::And(tie)] = cases.as_slice()
    {
        pairs.push(compared(decides)?);
        test = tie.last()?;
    }
    pairs.push(compared(test)?);
    (pairs.len() > 1).then_some(pairs)
}

/// The name and the value of an argument; `None` for `*`.
pub(crate) fn named_value(arg: &FunctionArg) -> Option<(Option<&str>, &Ast)> {
    match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some((None, value)),
        FunctionArg::Named {
            name,
            arg: FunctionArgExpr::Expr(value),
            operator,
        } => Some((
            (*operator == FunctionArgOperator::RightArrow).then_some(&*name.value),
            value,
        )),
        _ => None,
    }
}

/// [`named_value`] of each argument of a call.
pub(crate) fn named_values(call: &Function) -> Option<Vec<(Option<&str>, &Ast)>> {
    match &call.args {
        FunctionArguments::List(list) => list.args.iter().map(named_value).collect(),
        _ => None,
    }
}

/// The text before the value of an argument.
pub(crate) fn label(name: Option<&str>) -> String {
    name.map(|name| format!("{} => ", identifier(name)))
        .unwrap_or_default()
}

impl Binder<'_> {
    /// The spelling of a call that has named arguments, or whose function is user-defined.
    fn argument_spelling(&self, written: &Ast, bound: &Expr) -> Option<Spelling> {
        let Ast::Function(call) = written else {
            return None;
        };
        let (values, mut labels) = (named_values(call)?, Vec::new());
        if let Expr::UserCall { callee, args, .. } = bound {
            let oid = callee.signature.function;
            let desc = self
                .cx
                .catalog
                .functions
                .get(&oid)
                .filter(|own| own.is_routine())?;
            for (at, (name, _)) in values.into_iter().enumerate().take(args.len()) {
                labels.push(match name {
                    Some(own) => (
                        label(name),
                        desc.parameter_names.iter().position(|other| other == own)?,
                    ),
                    None if desc.is_variadic() && at + 1 == args.len() => {
                        ("VARIADIC ".to_owned(), at)
                    }
                    None => (String::new(), at),
                });
            }
        } else {
            let Expr::Call { function, .. } = bound else {
                return None;
            };
            values.last()?.0?;
            let parts = split_among(call, &[])
                .ok()
                .filter(|parts| parts.name == function.name)?;
            for (name, value) in values {
                labels.push((
                    label(name),
                    parts.args.iter().position(|own| own.id() == value.id())?,
                ));
            }
        }
        Some(Spelling::Arguments(labels))
    }

    /// Records the spelling of an expression that may be printed, and so is not folded.
    pub(crate) fn note_spelling(&mut self, written: &Ast, bound: &Expr) -> Result<(), SqlError> {
        if !self.folds()
            && self.text.depth() == 0
            && let Some(spelling) = self
                .argument_spelling(written, bound)
                .or_else(|| spelling_of(written, bound))
        {
            let copy = self.clone_within_limit(bound)?;
            self.spellings.push((copy, spelling));
        }
        Ok(())
    }
}

impl Deparser<'_> {
    /// The text of an expression that has a spelling.
    pub(crate) fn spelled(&self, e: &Expr) -> Option<Result<String, SqlError>> {
        let mut equal = self.spellings.iter().filter(|(own, _)| same(own, e));
        let (_, spelling) = equal.next()?;
        match (spelling, e) {
            (Spelling::Keyword(text), _) => Some(Ok(text.clone())),
            (Spelling::KeywordCall, Expr::Call { function, args, .. }) => {
                self.keyword_call(function.name, args).transpose()
            }
            (Spelling::UntypedArguments(untyped), Expr::Call { function, args, .. }) => {
                let mut args = args.clone();
                for at in untyped {
                    if let Some(Expr::Const(_, ty)) = args.get_mut(*at) {
                        *ty = PgType::new(Oid::UNKNOWN);
                    }
                }
                Some(self.call(function, &args))
            }
            // Another call may write the value that this one has as a default.
            (Spelling::Arguments(_), _) if equal.any(|(_, other)| other != spelling) => None,
            (Spelling::Arguments(labels), Expr::Call { function, args, .. }) => {
                Some(self.labeled_call(function.name, labels, args))
            }
            (Spelling::Arguments(labels), Expr::UserCall { callee, args, .. }) => {
                Some(self.labeled_call(&stored_name_of(callee), labels, args))
            }
            (Spelling::RowComparison(operator), _) => {
                Some(self.row_comparison(operator, &compared_fields(e)?))
            }
            (Spelling::Field(name), Expr::Field { record, .. }) => Some(
                self.print(record)
                    .map(|record| format!("({record}).{name}")),
            ),
            (Spelling::NullIf, Expr::Case { whens, .. }) => {
                let args = self.list(compared(&whens.first()?.0)?, ", ");
                Some(args.map(|args| format!("NULLIF({args})")))
            }
            (
                Spelling::SimpleCase,
                Expr::Case {
                    whens,
                    otherwise,
                    ty,
                },
            ) => {
                let [operand, _] = compared(&whens.first()?.0)?;
                let values = whens.iter().map(|(test, result)| {
                    let [own, value] = compared(test)?;
                    same(own, operand).then_some((value, result))
                });
                let values = values.collect::<Option<Vec<_>>>()?;
                Some(self.case(Some(operand), &values, otherwise.as_deref(), *ty))
            }
            _ => None,
        }
    }

    fn labeled_call(
        &self,
        name: &str,
        labels: &[(String, usize)],
        args: &[Expr],
    ) -> Result<String, SqlError> {
        let mut texts = Vec::new();
        for (label, at) in labels {
            let arg = args
                .get(*at)
                .ok_or_else(|| SqlError::internal("a call lacks an argument"))?;
            texts.push(format!("{label}{}", self.operand(arg)?));
        }
        Ok(format!("{name}({})", texts.join(", ")))
    }

    fn row_comparison(&self, operator: &str, pairs: &[&[Expr; 2]]) -> Result<String, SqlError> {
        let (left, right): (Vec<_>, Vec<_>) =
            pairs.iter().map(|[a, b]| (a.clone(), b.clone())).unzip();
        let (left, right) = (self.list(&left, ", ")?, self.list(&right, ", ")?);
        Ok(format!("(ROW({left}) {operator} ROW({right}))"))
    }

    /// `None` if PostgreSQL prints the function as an ordinary call.
    fn keyword_call(&self, name: &str, args: &[Expr]) -> Result<Option<String>, SqlError> {
        let has_number = args
            .get(1)
            .is_some_and(|second| second.ty().oid == Oid::INT4);
        // A digit stands for an argument.
        let pattern = match (name, args) {
            ("extract", [Expr::Const(Datum::Text(field), _), _])
                if !field.is_empty()
                    && field.chars().all(|c| c.is_ascii_lowercase() || c == '_') =>
            {
                &format!("EXTRACT({field} FROM 1)")
            }
            (
                "pontoon_is_json",
                [
                    _,
                    Expr::Const(Datum::Text(kind), _),
                    Expr::Const(is_unique, _),
                ],
            ) => {
                let kind = if &**kind == "VALUE" {
                    String::new()
                } else {
                    format!(" {kind}")
                };
                &format!(
                    "(0 IS JSON{kind}{})",
                    if is_unique.as_bool() == Some(true) {
                        " WITH UNIQUE KEYS"
                    } else {
                        ""
                    }
                )
            }
            ("pontoon_xml_is_document", [_]) => "(0 IS DOCUMENT)",
            ("pontoon_xml_content", [_]) => "XMLPARSE(CONTENT 0 STRIP WHITESPACE)",
            ("pontoon_xml_document", [_]) => "XMLPARSE(DOCUMENT 0 STRIP WHITESPACE)",
            _ if let Some(form) = name.strip_prefix("pontoon_xml_") => {
                return self.xml_call(form, args);
            }
            ("xmlexists", [_, _]) => "XMLEXISTS((0) PASSING (1))",
            ("timezone", [_]) => "(0 AT LOCAL)",
            ("timezone", [_, _]) => "(1 AT TIME ZONE 0)",
            ("overlaps", [_, _, _, _]) => "((0, 1) OVERLAPS (2, 3))",
            ("position", [_, _]) => "POSITION((1) IN (0))",
            ("overlay", [_, _, _]) => "OVERLAY(0 PLACING 1 FROM 2)",
            ("overlay", [_, _, _, _]) => "OVERLAY(0 PLACING 1 FROM 2 FOR 3)",
            ("substring", [_, _]) if has_number => "SUBSTRING(0 FROM 1)",
            ("substring", [_, _, _]) if has_number => "SUBSTRING(0 FROM 1 FOR 2)",
            ("substring", [_, _, _]) => "SUBSTRING(0 SIMILAR 1 ESCAPE 2)",
            ("btrim", [_]) => "TRIM(BOTH FROM 0)",
            ("btrim", [_, _]) => "TRIM(BOTH 1 FROM 0)",
            ("ltrim", [_]) => "TRIM(LEADING FROM 0)",
            ("ltrim", [_, _]) => "TRIM(LEADING 1 FROM 0)",
            ("rtrim", [_]) => "TRIM(TRAILING FROM 0)",
            ("rtrim", [_, _]) => "TRIM(TRAILING 1 FROM 0)",
            _ => return Ok(None),
        };
        let mut out = String::new();
        for c in pattern.chars() {
            match c.to_digit(10).and_then(|at| args.get(at as usize)) {
                Some(arg) => out.push_str(&self.print(arg)?),
                None => out.push(c),
            }
        }
        Ok(Some(out))
    }
}
