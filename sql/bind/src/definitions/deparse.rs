//! Deparses bound expressions in the format of PostgreSQL's pg_get_expr.
//!
//! Implicit casts are printed where PostgreSQL prints them: in operands and call arguments, so that rebinding
//! the text resolves the same operator even if the available casts change. They are omitted at the top level
//! and where a boolean is expected.

use pontoon_base::error::SqlError;
use pontoon_base::keywords;
use pontoon_catalog::types::collation::stored_name;
use pontoon_types::defined::catalog_text::{self, string_literal};
use pontoon_types::defined::composite::attributes;
use pontoon_types::defined::user_function::{CalleeKind, UserCallee};
use pontoon_types::registry::{EvalContext, Function, Meaning, registry};
use pontoon_types::{Datum, Oid, PgType};

use super::spelling::{Spelling, evident_spellings};
use crate::expressions::equated::{LIKE, unequated};
use crate::expressions::variadic::as_spreading_call;
use crate::routines::user_function::stored_name_of;
use crate::tree::{CastKind, ColId, Derivation, Expr};

/// An identifier, quoted if it must be.
pub fn identifier(name: &str) -> String {
    keywords::quoted(name).into_owned()
}

/// A string constant.
pub fn literal(text: &str) -> String {
    let escaped = text.replace('\'', "''");
    if escaped.contains('\\') {
        format!("E'{}'", escaped.replace('\\', "\\\\"))
    } else {
        format!("'{escaped}'")
    }
}

/// The text of an expression; `column` names its columns.
pub fn deparse(
    e: &Expr,
    column: &dyn Fn(ColId) -> String,
    cx: &dyn EvalContext,
) -> Result<String, SqlError> {
    deparse_spelled(e, column, &[], cx)
}

/// [`deparse`] with the spellings that the binder has recorded.
pub(crate) fn deparse_spelled(
    e: &Expr,
    column: &dyn Fn(ColId) -> String,
    spellings: &[(Expr, Spelling)],
    cx: &dyn EvalContext,
) -> Result<String, SqlError> {
    let special = |e: &Expr| match e {
        Expr::Column(id, _) => Some(Ok(column(*id))),
        _ => None,
    };
    Deparser {
        special: &special,
        spellings,
        cx,
    }
    .print(e)
}

/// The text of an expression of a plan, with its implicit cast. `name` gives that of each column and subquery.
pub fn deparse_planned(
    e: &Expr,
    name: &dyn Fn(&Expr) -> Option<String>,
    cx: &dyn EvalContext,
) -> Result<String, SqlError> {
    Deparser {
        special: &|e| name(e).map(Ok),
        spellings: &evident_spellings(e),
        cx,
    }
    .operand(e)
}

/// Gives the text of each column, and of any other expression that it chooses to.
type SpecialText<'a> = &'a dyn Fn(&Expr) -> Option<Result<String, SqlError>>;

pub(crate) struct Deparser<'a> {
    pub(crate) special: SpecialText<'a>,
    pub(crate) spellings: &'a [(Expr, Spelling)],
    pub(crate) cx: &'a dyn EvalContext,
}

/// The operator that a function implements.
fn operator_of(function: &Function, args: &[Expr]) -> Option<String> {
    registry()
        .operators()
        .find(|o| o.function == function && (o.left == Oid::INVALID) == (args.len() == 1))
        .map(|o| {
            match o
                .oid
                .extension()
                .filter(|_| args.first().and_then(unequated).is_none())
            {
                Some(extension) => format!(
                    "OPERATOR({}.{})",
                    catalog_text::extension_schema(extension),
                    o.name
                ),
                None => o.name.to_owned(),
            }
        })
}

impl Deparser<'_> {
    fn given_text(&self, e: &Expr) -> Option<Result<String, SqlError>> {
        (self.special)(e).or_else(|| self.spelled(e))
    }

    pub(crate) fn list(&self, items: &[Expr], separator: &str) -> Result<String, SqlError> {
        let parts = items
            .iter()
            .map(|e| self.operand(e))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(parts.join(separator))
    }

    /// Prints the operands of AND or OR.
    fn junction(&self, items: &[Expr], separator: &str) -> Result<String, SqlError> {
        let parts = items
            .iter()
            .map(|e| self.print(e))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(format!("({})", parts.join(separator)))
    }

    /// Prints an expression including its implicit cast.
    pub(crate) fn operand(&self, e: &Expr) -> Result<String, SqlError> {
        match e {
            Expr::Cast {
                kind: CastKind::Collate(_),
                ..
            } => self.print(e),
            Expr::Cast { arg, kind, ty, .. } => self
                .given_text(e)
                .unwrap_or_else(|| self.cast(arg, kind, *ty, true)),
            e => self.print(e),
        }
    }

    /// Prints an expression without its implicit cast.
    pub(crate) fn print(&self, e: &Expr) -> Result<String, SqlError> {
        pontoon_base::stack::with_stack(|| self.given_text(e).unwrap_or_else(|| self.print_node(e)))
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each expression")]
    fn print_node(&self, e: &Expr) -> Result<String, SqlError> {
        Ok(match e {
            Expr::Const(datum, ty) => self.constant(datum, *ty)?,
            Expr::Param(i, _) => format!("${}", i + 1),
            Expr::Column(..) => return Err(SqlError::internal("a column without a name")),
            Expr::Call { function, args, .. } => self.call(function, args)?,
            Expr::UserCall { callee, args, .. } => self.user_call(callee, args)?,
            Expr::Cast {
                arg,
                kind,
                ty,
                explicit,
            } => self.cast(arg, kind, *ty, *explicit)?,
            Expr::And(items) => self.junction(items, " AND ")?,
            Expr::Or(items) => self.junction(items, " OR ")?,
            Expr::Not(x) => format!("(NOT {})", self.print(x)?),
            Expr::IsNull { arg, negated } => {
                format!(
                    "({} IS {}NULL)",
                    self.operand(arg)?,
                    if *negated { "NOT " } else { "" }
                )
            }
            Expr::IsBool {
                arg,
                value,
                negated,
            } => format!(
                "({} IS {}{})",
                self.print(arg)?,
                if *negated { "NOT " } else { "" },
                match value {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                }
            ),
            Expr::IsDistinct {
                left,
                right,
                negated,
                ..
            } => {
                let test = format!(
                    "({} IS DISTINCT FROM {})",
                    self.operand(left)?,
                    self.operand(right)?
                );
                if *negated {
                    format!("(NOT {test})")
                } else {
                    test
                }
            }
            Expr::Case {
                whens,
                otherwise,
                ty,
            } => {
                let whens = Vec::from_iter(whens.iter().map(|(test, result)| (test, result)));
                self.case(None, &whens, otherwise.as_deref(), *ty)?
            }
            Expr::Coalesce(items, _) => format!("COALESCE({})", self.list(items, ", ")?),
            Expr::Extreme { args, greatest, .. } => {
                let name = if *greatest { "GREATEST" } else { "LEAST" };
                format!("{name}({})", self.list(args, ", ")?)
            }
            Expr::ArrayCompare {
                left,
                function,
                array,
                all,
                ..
            } => {
                let args = [(**left).clone(), (**left).clone()];
                let name = operator_of(function, &args)
                    .ok_or_else(|| SqlError::internal("an operator without a name"))?;
                let kind = if *all { "ALL" } else { "ANY" };
                format!(
                    "({} {name} {kind} ({}))",
                    self.operand(left)?,
                    self.operand(array)?
                )
            }
            Expr::Array { items, ty } if items.is_empty() => {
                format!("ARRAY[]::{}", catalog_text::type_name(*ty))
            }
            Expr::Array { items, .. } => format!("ARRAY[{}]", self.list(items, ", ")?),
            Expr::Subscript {
                array,
                bounds,
                slice,
                ..
            } => {
                let mut out = match **array {
                    Expr::Column(..) => self.print(array)?,
                    _ => format!("({})", self.print(array)?),
                };
                for (low, high) in bounds {
                    let print = |b: &Option<Expr>| match b {
                        Some(e) => self.print(e),
                        None => Ok(String::new()),
                    };
                    if *slice {
                        out.push_str(&format!("[{}:{}]", print(low)?, print(high)?));
                    } else {
                        out.push_str(&format!("[{}]", print(high)?));
                    }
                }
                out
            }
            Expr::Row(items, _) => format!("ROW({})", self.list(items, ", ")?),
            Expr::Field { record, index, .. } => {
                let attribute =
                    attributes(record.ty().oid, self.cx.types()).and_then(|all| all.get(*index));
                let name =
                    attribute.map_or_else(|| format!("f{}", index + 1), |a| identifier(&a.name));
                match **record {
                    Expr::Field { .. } => format!("{}.{name}", self.print(record)?),
                    _ => format!("({}).{name}", self.print(record)?),
                }
            }
            Expr::Subquery(_) => return Err(SqlError::unsupported("the text of a subquery")),
        })
    }

    pub(crate) fn case(
        &self,
        operand: Option<&Expr>,
        whens: &[(&Expr, &Expr)],
        otherwise: Option<&Expr>,
        ty: PgType,
    ) -> Result<String, SqlError> {
        let mut out = String::from("CASE");
        if let Some(operand) = operand {
            out.extend([" ", &self.print(operand)?]);
        }
        for (test, result) in whens {
            out.extend([
                " WHEN ",
                &self.print(test)?,
                " THEN ",
                &self.operand(result)?,
            ]);
        }
        let null = Expr::Const(Datum::Null, PgType::new(ty.oid));
        Ok(format!(
            "{out} ELSE {} END",
            self.operand(otherwise.unwrap_or(&null))?
        ))
    }

    fn user_call(&self, callee: &UserCallee, args: &[Expr]) -> Result<String, SqlError> {
        let name = stored_name_of(callee);
        Ok(match args {
            _ if callee.kind != CalleeKind::Operator => {
                format!("{name}({})", self.list(args, ", ")?)
            }
            [left, right] => {
                format!("({} {name} {})", self.operand(left)?, self.operand(right)?)
            }
            [left, array, all] => {
                let kind = if matches!(all, Expr::Const(Datum::Bool(true), _)) {
                    "ALL"
                } else {
                    "ANY"
                };
                format!(
                    "({} {name} {kind} ({}))",
                    self.operand(left)?,
                    self.operand(array)?
                )
            }
            _ => format!("({name} {})", self.list(args, "")?),
        })
    }

    pub(crate) fn call(&self, function: &Function, args: &[Expr]) -> Result<String, SqlError> {
        match crate::expressions::collated::as_written(function, args) {
            Some((Some(name), value)) => return Ok(format!("{name}({})", self.operand(value)?)),
            Some((None, value)) => return self.operand(value),
            None => {}
        }
        if let (LIKE, [text, pattern, _]) = (function.name, args) {
            return Ok(format!(
                "({} ~~ {})",
                self.operand(text)?,
                self.operand(pattern)?
            ));
        }
        if function.meaning() == Meaning::SqlJson {
            return self.sql_json_call(args);
        }
        if let Some((own, [fixed @ .., array])) = as_spreading_call(function, args) {
            let separator = if fixed.is_empty() { "" } else { ", " };
            let (fixed, array) = (self.list(fixed, ", ")?, self.operand(array)?);
            return Ok(format!("{}({fixed}{separator}VARIADIC {array})", own.name));
        }
        let args = function.written_args(args);
        if (1..=2).contains(&args.len())
            && let Some(name) = operator_of(function, args)
        {
            return Ok(match args {
                [l, r] => format!("({} {name} {})", self.operand(l)?, self.operand(r)?),
                _ => format!("({name} {})", self.list(args, "")?),
            });
        }
        if function.meaning() == Meaning::RoleKeyword {
            return Ok(function.name.to_uppercase());
        }
        let name = catalog_text::built_in_name(function.oid, identifier(function.name));
        Ok(format!("{name}({})", self.list(args, ", ")?))
    }

    /// Prints `arg`, with its cast if `shows_cast`. [`Self::operand`] sets that for implicit casts too.
    fn cast(
        &self,
        arg: &Expr,
        kind: &CastKind,
        ty: PgType,
        shows_cast: bool,
    ) -> Result<String, SqlError> {
        if !shows_cast {
            // The cast is implicit; rebinding restores it.
            return self.print(arg);
        }
        if let CastKind::Collate(Derivation::Explicit(collation)) = kind {
            return Ok(format!(
                "({} COLLATE {})",
                self.operand(arg)?,
                stored_name(*collation)
            ));
        }
        if let CastKind::Domain(domain) = kind {
            return Ok(format!(
                "({})::{}",
                self.print(arg)?,
                catalog_text::type_name(PgType::new(domain.oid))
            ));
        }
        if matches!(kind, CastKind::InOut) && arg.ty().oid == Oid::BPCHAR && ty.oid == Oid::TEXT {
            // The binder adds this cast to keep an argument's padding, which a written cast would trim.
            return self.operand(arg);
        }
        let mut inner = arg;
        if matches!(kind, CastKind::Typmod)
            && let Expr::Cast {
                arg,
                explicit: true,
                ty: converted,
                kind,
            } = inner
            && !matches!(kind, CastKind::Domain(_))
            && converted.typmod < 0
        {
            inner = arg;
        }
        let text = self.print(inner)?;
        if let Expr::Const(datum, from) = inner
            && from.oid == ty.oid
            && from.typmod < 0
            && !datum.is_null()
        {
            // A constant with a typmod cast prints its type once.
            let text = catalog_text::value_text(datum, *from, self.cx);
            return Ok(format!(
                "{}::{}",
                string_literal(&text),
                catalog_text::type_name(ty)
            ));
        }
        let ty = catalog_text::type_name(ty);
        Ok(match inner {
            Expr::Const(Datum::Text(s), t) if t.oid == Oid::UNKNOWN => {
                format!("{}::{ty}", string_literal(s))
            }
            Expr::Const(Datum::Null, _) => format!("NULL::{ty}"),
            Expr::Row(..) if matches!(kind, CastKind::Row) => format!("{text}::{ty}"),
            _ => format!("({text})::{ty}"),
        })
    }

    fn constant(&self, datum: &Datum, ty: PgType) -> Result<String, SqlError> {
        let name = catalog_text::type_name(ty);
        if datum.is_null() {
            return Ok(if ty.oid == Oid::UNKNOWN {
                "NULL".into()
            } else {
                format!("NULL::{name}")
            });
        }
        if ty.oid.underlying_user_type().is_some() {
            return Ok(catalog_text::constant(datum, ty, self.cx));
        }
        let text = catalog_text::value_text(datum, ty, self.cx);
        Ok(match ty.oid {
            Oid::BOOL => (if text == "t" { "true" } else { "false" }).to_owned(),
            Oid::INT4 if !text.starts_with('-') => text,
            Oid::NUMERIC
                if text.starts_with(|c: char| c.is_ascii_digit())
                    && text.contains(['.', 'e', 'E']) =>
            {
                text
            }
            Oid::UNKNOWN => string_literal(&text),
            _ => format!("{}::{name}", string_literal(&text)),
        })
    }
}
