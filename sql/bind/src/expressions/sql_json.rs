//! Binds the constructors and queries of SQL/JSON to calls of one internal function.
//!
//! Its arguments are the name of the form, the OID and the modifier of the result's type, and the clauses, with
//! commas between them. A constructor's operands follow. A query has the document, the path, the two defaults, the
//! name of its column in JSON_TABLE, and the name and the value of each variable.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::forms::{Label, is_keyword_call, is_sql_json};
use pontoon_types::registry::registry;
use pontoon_types::{Datum, Oid, PgType, format_type};
use sqlparser::ast::{
    DataType, Expr as Ast, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    ObjectName, Query, Value,
};

use super::coerce::{Context, cannot_cast, category};
use crate::analysis::immutable::{has_immutable_input, has_immutable_output};
use crate::analysis::walk::is_volatile;
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::Level;
use crate::tree::{AggCall, Callee, CastKind, Expr};

const IMMUTABLE: &str = "pontoon_sql_json";
const STABLE: &str = "pontoon_sql_json_stable";

/// The name of the form that a call is, if any. One without clauses yields to a user-defined function, and to
/// PostgreSQL 15's meaning of `json` and `json_object`.
pub(crate) fn form_of(call: &Function, has_overloads: bool) -> Option<&str> {
    let [name] = call.name.0.as_slice() else {
        return None;
    };
    let name = name.as_ident().filter(|name| name.quote_style.is_none())?;
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let is_plain_form = || match name.value.as_str() {
        "json" | "json_objectagg" => false,
        "json_object" => list.args.is_empty(),
        _ => {
            list.duplicate_treatment.is_none()
                && list.args.iter().all(|arg| Label::of(arg).is_some())
        }
    };
    (is_sql_json(&name.value) && (is_keyword_call(call) || !has_overloads && is_plain_form()))
        .then_some(&name.value)
}

/// The arguments of a call by their labels.
#[derive(Default)]
pub(crate) struct JsonSyntax<'q> {
    /// Each with whether it has FORMAT JSON.
    pub(crate) operands: Vec<(&'q Ast, bool)>,
    query: Option<&'q Query>,
    pub(crate) returning: Option<&'q DataType>,
    pub(crate) clauses: Vec<&'q str>,
    /// Those ON EMPTY and ON ERROR.
    defaults: [Option<&'q Ast>; 2],
    variables: Vec<(&'q str, (&'q Ast, bool))>,
    pub(crate) name: Option<&'q str>,
    pub(crate) columns: Vec<&'q Function>,
    pub(crate) position: usize,
}

impl<'q> JsonSyntax<'q> {
    pub(crate) fn of(call: &'q Function) -> Self {
        let mut out = Self {
            position: pontoon_catalog::names::position(&call.name),
            ..Self::default()
        };
        let FunctionArguments::List(list) = &call.args else {
            return out;
        };
        for (label, value) in list.args.iter().filter_map(Label::of) {
            let text = match value {
                Ast::Value(own) if let Value::SingleQuotedString(text) = &own.value => {
                    text.as_str()
                }
                _ => "",
            };
            match (label, value) {
                (Label::Query, Ast::Subquery(query)) => out.query = Some(query),
                (Label::Returning, Ast::Cast { data_type, .. }) => out.returning = Some(data_type),
                (Label::Column, Ast::Function(column)) => out.columns.push(column),
                (Label::Clause, _) => out.clauses.push(text),
                (Label::Name, _) => out.name = Some(text),
                (Label::DefaultOnEmpty, _) => out.defaults[0] = Some(value),
                (Label::DefaultOnError, _) => out.defaults[1] = Some(value),
                (Label::Variable, _) => out
                    .variables
                    .extend(out.operands.pop().map(|own| (text, own))),
                _ => out.operands.push((value, label == Label::Formatted)),
            }
        }
        out
    }

    pub(crate) fn has(&self, clause: &str) -> bool {
        self.clauses.contains(&clause)
    }

    /// The clause that ends so.
    pub(crate) fn ending(&self, end: &str) -> Option<&'q str> {
        self.clauses.iter().copied().find(|own| own.ends_with(end))
    }

    fn misfit(&self, form: &str) -> SqlError {
        let message = format!("wrong arguments for {}()", form.to_uppercase());
        SqlError::new(SqlState::SYNTAX_ERROR, message).at(self.position)
    }
}

/// The operands of a query, which JSON_TABLE binds once for all its columns.
pub(crate) struct JsonQueryInput {
    pub(crate) document: Expr,
    pub(crate) path: Expr,
    /// Names and values in turn.
    pub(crate) variables: Vec<Expr>,
}

pub(crate) fn text(value: &str) -> Expr {
    Expr::Const(Datum::text(value), PgType::new(Oid::TEXT))
}

fn is_json(ty: Oid) -> bool {
    matches!(ty, Oid::JSON | Oid::JSONB)
}

/// Whether the results of a path can depend on the time zone.
fn may_read_times(path: &Expr) -> bool {
    match path {
        Expr::Const(Datum::Other(path), _) => {
            let text = String::from_utf8_lossy(path.bytes());
            text.contains(".date") || text.contains(".time")
        }
        _ => true,
    }
}

impl Binder<'_> {
    /// Binds a call for which [`form_of`] gives `form`.
    pub(crate) fn sql_json(
        &mut self,
        form: &str,
        call: &Function,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        // A view keeps its text.
        self.recording.take_layout();
        let syntax = JsonSyntax::of(call);
        if form.ends_with("agg") {
            return self.json_aggregate(form, call, &syntax, level);
        }
        let has_order =
            matches!(&call.args, FunctionArguments::List(list) if !list.clauses.is_empty());
        if has_order
            || call.filter.is_some()
            || call.over.is_some()
            || !call.within_group.is_empty()
        {
            return Err(syntax.misfit(form));
        }
        match (form, syntax.operands.as_slice(), syntax.query) {
            ("json_exists" | "json_query" | "json_value", [_, (_, false)], _) => {
                let input = self.json_query_input(&syntax, level)?;
                self.json_query(form, input, &syntax, level)
            }
            (_, _, Some(query)) => self.json_array_of_query(query, &syntax, level),
            ("json_object" | "json_array", ..)
            | ("json" | "json_serialize", [_], _)
            | ("json_scalar", [(_, false)], _) => self.json_constructor(form, &syntax, level),
            _ => Err(syntax.misfit(form)),
        }
    }

    /// Binds an operand. One with FORMAT JSON, or that `holds_json` anyway, is converted to `json` from its text.
    fn json_operand(
        &mut self,
        (written, holds_json): (&Ast, bool),
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (value, at) = (self.value_or_row(written, level)?, position_of(written));
        let (json, ty) = (PgType::new(Oid::JSON), value.ty());
        match ty.oid {
            _ if is_json(ty.oid) => Ok(value),
            Oid::BYTEA if holds_json => {
                let encoding = Expr::Const(Datum::text("UTF8"), PgType::new(Oid::NAME));
                let text = self.internal_call(
                    "convert_from",
                    vec![value, encoding],
                    PgType::new(Oid::TEXT),
                )?;
                self.coerce(text, json, Context::Explicit, at)
            }
            _ if holds_json && (ty.oid == Oid::UNKNOWN || category(ty.oid) == 'S') => {
                self.coerce(value, json, Context::Explicit, at)
            }
            _ if holds_json => {
                let message = "cannot use non-string types with explicit FORMAT JSON clause";
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at))
            }
            _ if registry().sole_function(STABLE)?.wants_text_of(ty) => {
                Ok(self.cast(value, CastKind::InOut, Oid::TEXT, true))
            }
            _ => self.resolve_unknown(value),
        }
    }

    /// The type after RETURNING, and its domain.
    fn json_result_type(
        &mut self,
        syntax: &JsonSyntax<'_>,
        default: Oid,
    ) -> Result<(PgType, Option<Oid>), SqlError> {
        let Some(written) = syntax.returning else {
            return Ok((PgType::new(default), None));
        };
        let (ty, domain) = self.cast_target(written, true)?;
        let message = match ty.oid {
            _ if category(ty.oid) == 'P' => {
                "returning pseudo-types is not supported in SQL/JSON functions"
            }
            _ if !syntax.has("FORMAT JSON") || is_json(ty.oid) || category(ty.oid) == 'S' => {
                return Ok((ty, domain));
            }
            Oid::BYTEA => return Ok((ty, domain)),
            _ => "cannot use JSON format with non-string output types",
        };
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(syntax.position))
    }

    fn sql_json_call(
        &mut self,
        (form, clauses): (&str, &[&str]),
        (ty, domain): (PgType, Option<Oid>),
        operands: Vec<Expr>,
        is_immutable: bool,
    ) -> Result<Expr, SqlError> {
        let is_immutable = is_immutable
            && operands
                .iter()
                .all(|own| has_immutable_output(own.ty().oid));
        let mut args = vec![
            text(&form.to_uppercase()),
            Expr::Const(Datum::Oid(ty.oid), PgType::new(Oid::OID)),
            Expr::Const(Datum::Int4(ty.typmod), PgType::new(Oid::INT4)),
            text(&clauses.join(",")),
        ];
        args.extend(operands);
        let value = self.internal_call(if is_immutable { IMMUTABLE } else { STABLE }, args, ty)?;
        domain
            .into_iter()
            .try_fold(value, |value, domain| self.cast_to_domain(value, domain))
    }

    /// A call that yields JSON, or its text or bytes.
    fn json_producer(
        &mut self,
        form: (&str, &[&str]),
        result: (PgType, Option<Oid>),
        operands: Vec<Expr>,
        position: usize,
    ) -> Result<Expr, SqlError> {
        match result.0.oid {
            ty if is_json(ty) || ty == Oid::BYTEA || category(ty) == 'S' => {
                self.sql_json_call(form, result, operands, true)
            }
            ty => Err(cannot_cast(Oid::JSON, ty, position, self)),
        }
    }

    fn json_constructor(
        &mut self,
        form: &str,
        syntax: &JsonSyntax<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let holds_json = matches!(form, "json" | "json_serialize");
        let operands = syntax.operands.iter();
        let operands = operands.map(|(value, is_formatted)| {
            self.json_operand((value, *is_formatted || holds_json), level)
        });
        let operands = operands.collect::<Result<Vec<_>, _>>()?;
        let has_jsonb = operands.iter().any(|own| own.ty().oid == Oid::JSONB);
        let default = match form {
            "json_serialize" => Oid::TEXT,
            "json_object" | "json_array" if has_jsonb => Oid::JSONB,
            _ => Oid::JSON,
        };
        let result = self.json_result_type(syntax, default)?;
        if form == "json_serialize" && result.0.oid != Oid::BYTEA && category(result.0.oid) != 'S' {
            let name = format_type(result.0, self);
            let message = format!("cannot use type {name} in RETURNING clause of JSON_SERIALIZE()");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("Try returning a string type or bytea."));
        }
        // Only the clauses that differ from the form's default remain.
        let on_null = if form == "json_array" {
            "NULL ON NULL"
        } else {
            "ABSENT ON NULL"
        };
        let clauses = [on_null, "WITH UNIQUE KEYS"]
            .into_iter()
            .filter(|own| syntax.has(own));
        self.json_producer(
            (form, &Vec::from_iter(clauses)),
            result,
            operands,
            syntax.position,
        )
    }

    /// Converts the result of an aggregate to the type after RETURNING.
    fn json_returning(
        &mut self,
        value: Expr,
        result: (PgType, Option<Oid>),
        position: usize,
    ) -> Result<Expr, SqlError> {
        match result {
            (ty, None) if ty.oid == value.ty().oid => Ok(value),
            _ => self.json_producer(("json_serialize", &[]), result, vec![value], position),
        }
    }

    /// Binds JSON_ARRAYAGG or JSON_OBJECTAGG as the aggregate that PostgreSQL uses for it. Without RETURNING, an
    /// internal one has the overloads that choose between `json` and `jsonb`.
    fn json_aggregate(
        &mut self,
        form: &str,
        call: &Function,
        syntax: &JsonSyntax<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let is_object = form == "json_objectagg";
        let mut plain = call.clone();
        let (FunctionArguments::List(list), Some(written)) = (&mut plain.args, call.name.0.first())
        else {
            return Err(syntax.misfit(form));
        };
        if syntax.operands.len() != 1 + usize::from(is_object) {
            return Err(syntax.misfit(form));
        }
        let result = self.json_result_type(syntax, Oid::UNKNOWN)?;
        let family = match result.0.oid {
            Oid::UNKNOWN => "pontoon_json",
            Oid::JSONB => "jsonb",
            _ => "json",
        };
        let is_strict = syntax.has("ABSENT ON NULL") || !is_object && !syntax.has("NULL ON NULL");
        let parts = [
            (true, family),
            (is_object, "_object"),
            (true, "_agg"),
            (syntax.has("WITH UNIQUE KEYS"), "_unique"),
            (is_strict, "_strict"),
        ];
        let name = String::from_iter(parts.iter().filter(|(has, _)| *has).map(|(_, part)| *part));
        let span = written
            .as_ident()
            .map_or_else(sqlparser::tokenizer::Span::empty, |own| own.span);
        plain.name = ObjectName::from(vec![
            Ident::with_span(span, "pg_catalog"),
            Ident::with_span(span, name),
        ]);
        plain.uses_odbc_syntax = false;
        list.args = Vec::from_iter(syntax.operands.iter().map(|(value, is_formatted)| {
            let is_untyped = matches!(value, Ast::Value(own) if matches!(own.value, Value::SingleQuotedString(_) | Value::Null));
            let cast = if *is_formatted { Some("json") } else { is_untyped.then_some("text") };
            FunctionArg::Unnamed(FunctionArgExpr::Expr(match cast {
                Some(ty) => Ast::Cast {
                    kind: sqlparser::ast::CastKind::Cast,
                    expr: Box::new((*value).clone()),
                    data_type: DataType::Custom(vec![Ident::new("pg_catalog"), Ident::new(ty)].into(), Vec::new()),
                    format: None,
                },
                None => (*value).clone(),
            }))
        }));
        let value = self.function_call(&plain, level)?;
        match syntax.returning {
            Some(_) => self.json_returning(value, result, syntax.position),
            None => Ok(value),
        }
    }

    fn json_array_of_query(
        &mut self,
        query: &Query,
        syntax: &JsonSyntax<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.nested_query(query, level, true)?;
        let [column] = bound.columns.as_slice() else {
            let message = "subquery must return only one column";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(syntax.position));
        };
        let default = if column.ty.oid == Oid::JSONB {
            Oid::JSONB
        } else {
            Oid::JSON
        };
        let result = self.json_result_type(syntax, default)?;
        let (name, ty) = match result.0.oid {
            Oid::JSONB => ("jsonb_agg_strict", PgType::new(Oid::JSONB)),
            _ => ("json_agg_strict", PgType::new(Oid::JSON)),
        };
        let function = registry().sole_function(name)?;
        let mut value = Expr::Column(column.id, column.ty);
        if function.wants_text_of(column.ty) {
            value = self.cast(value, CastKind::InOut, Oid::TEXT, true);
        }
        let call = AggCall {
            function: Callee::BuiltIn(function),
            args: vec![value],
            distinct: false,
            order: Vec::new(),
            filter: None,
            ty,
        };
        let array = self.new_column(name, ty);
        let converted = self.json_returning(Expr::Column(array.id, ty), result, syntax.position)?;
        Ok(self.aggregated_subquery(bound.rel, vec![(call, array)], converted))
    }

    /// Binds the document, the path and the variables of a query or of JSON_TABLE.
    pub(crate) fn json_query_input(
        &mut self,
        syntax: &JsonSyntax<'_>,
        level: &Level<'_>,
    ) -> Result<JsonQueryInput, SqlError> {
        let [(document, is_formatted), (path, _)] = *syntax.operands.as_slice() else {
            return Err(SqlError::internal("the operands of a JSON query"));
        };
        let bound = match is_formatted {
            true => self.json_operand((document, true), level)?,
            false => self.expr(document, level)?,
        };
        let document = self.coerce(
            bound,
            PgType::new(Oid::JSONB),
            Context::Explicit,
            position_of(document),
        )?;
        let (at, path) = (position_of(path), self.expr(path, level)?);
        if !matches!(path.ty().oid, Oid::JSONPATH | Oid::UNKNOWN) && category(path.ty().oid) != 'S'
        {
            let name = format_type(path.ty(), self);
            let message =
                format!("JSON path expression must be of type jsonpath, not of type {name}");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
        }
        let path = self.coerce(path, PgType::new(Oid::JSONPATH), Context::Explicit, at)?;
        let mut variables = Vec::new();
        for (name, value) in &syntax.variables {
            variables.extend([text(name), self.json_operand(*value, level)?]);
        }
        Ok(JsonQueryInput {
            document,
            path,
            variables,
        })
    }

    /// Binds JSON_EXISTS, JSON_QUERY or JSON_VALUE, also as a column of JSON_TABLE.
    pub(crate) fn json_query(
        &mut self,
        form: &str,
        input: JsonQueryInput,
        syntax: &JsonSyntax<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let clauses = query_clauses(form, syntax)?;
        let default = match form {
            "json_exists" => Oid::BOOL,
            "json_query" => Oid::JSONB,
            _ => Oid::TEXT,
        };
        let (ty, domain) = self.json_result_type(syntax, default)?;
        if domain.is_some() && !syntax.has("ERROR ON ERROR") {
            return Err(SqlError::unsupported(
                "a domain as the type of a JSON query without ERROR ON ERROR",
            )
            .at(syntax.position));
        }
        let is_immutable = !may_read_times(&input.path) && has_immutable_input(ty.oid);
        let mut operands = vec![input.document, input.path];
        for default in syntax.defaults {
            operands.push(match default {
                Some(written) => self.json_default(written, ty, level)?,
                None => Expr::Const(Datum::Null, ty),
            });
        }
        operands.push(text(syntax.name.unwrap_or_default()));
        operands.extend(input.variables);
        self.sql_json_call((form, &clauses), (ty, domain), operands, is_immutable)
    }

    fn json_default(
        &mut self,
        written: &Ast,
        ty: PgType,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let (at, value) = (position_of(written), self.expr(written, level)?);
        let message = if value.has_subquery() || matches!(value, Expr::Column(..)) {
            "can only specify a constant, non-aggregate function, or operator expression for DEFAULT"
        } else if !value.columns().is_empty() {
            "DEFAULT expression must not contain column references"
        } else if is_volatile(&value) {
            return Err(SqlError::unsupported("a volatile DEFAULT of a JSON query").at(at));
        } else {
            let value = self.coerce(value, PgType::new(ty.oid), Context::Explicit, at)?;
            return self.coerce(value, ty, Context::Assignment, at);
        };
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at))
    }
}

/// Checks the clauses of a query, and returns them as PostgreSQL prints them.
fn query_clauses<'q>(form: &str, syntax: &JsonSyntax<'q>) -> Result<Vec<&'q str>, SqlError> {
    let invalid = |message: &str| {
        SqlError::new(SqlState::SYNTAX_ERROR, message.to_owned()).at(syntax.position)
    };
    let (allowed, default): (&[&str], _) = match form {
        "json_exists" => (&["ERROR", "TRUE", "FALSE", "UNKNOWN"], "FALSE"),
        "json_query" => (
            &["ERROR", "NULL", "EMPTY ARRAY", "EMPTY OBJECT", "DEFAULT"],
            "NULL",
        ),
        _ => (&["ERROR", "NULL", "DEFAULT"], "NULL"),
    };
    let mut clauses = Vec::new();
    if form == "json_query" {
        let wrapper = syntax.ending("WRAPPER").unwrap_or("WITHOUT WRAPPER");
        if wrapper != "WITHOUT WRAPPER" && syntax.has("OMIT QUOTES") {
            return Err(invalid(
                "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used",
            ));
        }
        clauses.extend([wrapper, syntax.ending("QUOTES").unwrap_or("KEEP QUOTES")]);
    } else if syntax.has("FORMAT JSON") {
        return Err(invalid(
            "cannot specify FORMAT JSON in RETURNING clause of JSON_VALUE()",
        ));
    }
    for event in [" ON EMPTY", " ON ERROR"] {
        let Some(clause) = syntax.ending(event) else {
            continue;
        };
        match clause.strip_suffix(event).unwrap_or_default() {
            behavior if behavior == default => {}
            behavior if allowed.contains(&behavior) => clauses.push(clause),
            _ => {
                let (all, name) = (allowed.join(", "), form.to_uppercase());
                return Err(invalid(&format!("invalid{event} behavior"))
                    .with_detail(format!("Only {all} is allowed in{event} for {name}().")));
            }
        }
    }
    Ok(clauses)
}
