//! Parses queries by PostgreSQL's grammar (select_no_parens and below) into sqlparser's AST. Syntax that the
//! AST cannot represent is recorded in the [`Clauses`](crate::Clauses), or rejected here.

use pontoon_base::error::SqlError;
use pontoon_base::keywords;
use pontoon_base::stack::with_stack;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    AccessExpr, Distinct, Expr, Fetch, GroupByExpr, Ident, LimitClause, LockClause, LockType,
    NamedWindowDefinition, NamedWindowExpr, NonBlock, ObjectName, ObjectNamePart, Offset,
    OffsetRows, OrderBy, OrderByExpr, OrderByKind, OrderByOptions, OrderBySort, Parens, Query,
    Select, SelectFlavor, SelectInto, SelectItem, SelectItemQualifiedWildcardKind, SetExpr,
    SetOperator, SetQuantifier, TableAlias, TableAliasColumnDef, Values, WildcardAdditionalOptions,
    WindowFrame, WindowFrameBound, WindowFrameUnits, WindowSpec, WindowType, With,
};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::from::table_list;
use super::with::with_clause;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::expressions::type_name;
use crate::syntax::clauses::{Exclusion, LockClauseId, Tree};
use crate::syntax::node::{NodeId, SyntaxNode};

/// Whether a query starts at the next token (in parentheses or not).
pub(crate) fn starts_query(p: &Parser<'_>) -> bool {
    match p.word() {
        Some("select" | "values" | "with") => true,
        Some("table") => !matches!(p.ahead(1), Token::LParen | Token::Comma | Token::RParen),
        _ => paren_query(p, true),
    }
}

/// Whether the parenthesis that comes next holds a query rather than an expression or a join.
pub(crate) fn paren_is_query(p: &Parser<'_>) -> bool {
    paren_query(p, false)
}

/// Whether the next tokens are opening parentheses and a query that is not merely an operand within them:
/// true for `((SELECT 1) UNION SELECT 2)`, false for `((SELECT 1) + 2)`. The token after each closing
/// parenthesis decides; the one after the outermost counts only if `checks_outermost`.
fn paren_query(p: &Parser<'_>, checks_outermost: bool) -> bool {
    let start = p.index();
    let mut inner = start;
    while matches!(p.token_at(inner).token, Token::LParen) {
        inner += 1;
    }
    if inner == start {
        return false;
    }
    let Token::Word(w) = &p.token_at(inner).token else {
        return false;
    };
    let query_word = w.quote_style.is_none()
        && matches!(w.value.as_str(), "select" | "values" | "with" | "table");
    if !query_word {
        return false;
    }
    // `open` parentheses are left to close; the innermost one is the query's own.
    let mut open = inner - start;
    let mut depth = 0usize;
    let mut at = inner;
    loop {
        match &p.token_at(at).token {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::RParen => {
                open -= 1;
                if open == 0 && !checks_outermost {
                    return true;
                }
                let continues_query = match &p.token_at(at + 1).token {
                    Token::RParen | Token::EOF | Token::SemiColon => true,
                    Token::Word(w) if w.quote_style.is_none() => matches!(
                        w.value.as_str(),
                        "union"
                            | "except"
                            | "intersect"
                            | "order"
                            | "limit"
                            | "offset"
                            | "fetch"
                            | "for"
                    ),
                    _ => false,
                };
                if !continues_query || open == 0 {
                    return continues_query;
                }
            }
            Token::EOF | Token::SemiColon => return true,
            _ => {}
        }
        at += 1;
    }
}

fn bare_query(with: Option<With>, body: SetExpr) -> Query {
    Query {
        with,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// Parses a query with its WITH and trailing clauses.
pub(crate) fn query(p: &mut Parser<'_>) -> Parse<Box<Query>> {
    with_stack(|| {
        let with = with_clause(p)?;
        query_after_with(p, with)
    })
}

/// Parses a query that is not a part of another, or of a write.
pub(crate) fn query_tree(p: &mut Parser<'_>) -> Parse<Tree<Query>> {
    query(p).map(|root| p.tree(root))
}

/// The rest of a query whose WITH has been read.
pub(crate) fn query_after_with(p: &mut Parser<'_>, with: Option<With>) -> Parse<Box<Query>> {
    let body = set_operations(p, 0)?;
    let mut out = bare_query(with, body);
    if p.eat(&["order", "by"]) {
        out.order_by = Some(OrderBy {
            kind: OrderByKind::Expressions(order_by_list(p)?),
            interpolate: None,
        });
    }
    let mut limit = None;
    let mut offset = None;
    loop {
        match p.word() {
            Some("limit") if limit.is_none() && out.fetch.is_none() => {
                p.advance();
                limit = Some(if p.eat(&["all"]) {
                    None
                } else {
                    Some(expr(p)?)
                });
                if matches!(p.peek().token, Token::Comma) {
                    return Err(SqlError::new(
                        pontoon_base::error::SqlState::SYNTAX_ERROR,
                        "LIMIT #,# syntax is not supported",
                    )
                    .with_hint("Use separate LIMIT and OFFSET clauses.")
                    .at(p.position())
                    .into());
                }
            }
            Some("offset") if offset.is_none() => {
                p.advance();
                let value = expr(p)?;
                let rows = match p.word() {
                    Some("row") => OffsetRows::Row,
                    Some("rows") => OffsetRows::Rows,
                    _ => OffsetRows::None,
                };
                if rows != OffsetRows::None {
                    p.advance();
                }
                offset = Some(Offset { value, rows });
            }
            Some("fetch") if limit.is_none() && out.fetch.is_none() => {
                p.advance();
                out.fetch = Some(fetch(p)?);
            }
            Some("for") => {
                p.advance();
                if p.eat(&["read", "only"]) {
                    continue;
                }
                lock(p, &mut out)?;
            }
            _ => break,
        }
    }
    if offset.is_some() || matches!(limit, Some(Some(_))) {
        out.limit_clause = Some(LimitClause::LimitOffset {
            limit: limit.flatten(),
            offset,
            limit_by: Vec::new(),
        });
    }
    Ok(Box::new(out))
}

fn fetch(p: &mut Parser<'_>) -> Parse<Fetch> {
    if !p.eat(&["first"]) {
        p.expect_words(&["next"])?;
    }
    let quantity = match p.word() {
        Some("row" | "rows") => None,
        _ => Some(crate::expressions::expr::b_expr(p)?),
    };
    if !p.eat(&["rows"]) {
        p.expect_words(&["row"])?;
    }
    let with_ties = if p.eat(&["with", "ties"]) {
        true
    } else {
        p.expect_words(&["only"])?;
        false
    };
    Ok(Fetch {
        with_ties,
        percent: false,
        quantity,
    })
}

fn lock(p: &mut Parser<'_>, query: &mut Query) -> Parse<()> {
    let is_weak = matches!(p.word(), Some("no" | "key"));
    // NO KEY UPDATE and KEY SHARE are taken as the stronger UPDATE and SHARE.
    let lock_type = if p.eat(&["update"]) || p.eat(&["no", "key", "update"]) {
        LockType::Update
    } else if p.eat(&["share"]) || p.eat(&["key", "share"]) {
        LockType::Share
    } else {
        return p.unexpected();
    };
    let of = if p.eat(&["of"]) {
        p.commas(Parser::qualified)?
    } else {
        Vec::new()
    };
    let nonblock = if p.eat(&["nowait"]) {
        Some(NonBlock::Nowait)
    } else if p.eat(&["skip", "locked"]) {
        Some(NonBlock::SkipLocked)
    } else {
        None
    };
    let all_items = of.is_empty().then_some(None);
    for of in of.into_iter().map(Some).chain(all_items) {
        if is_weak {
            p.clauses().weak_locks.insert(LockClauseId {
                query: query.id(),
                index: query.locks.len(),
            });
        }
        query.locks.push(LockClause {
            lock_type,
            of,
            nonblock,
        });
    }
    Ok(())
}

/// Parses the set operations with a binding power above `min`: 1 for UNION and EXCEPT, 2 for INTERSECT.
fn set_operations(p: &mut Parser<'_>, min: u8) -> Parse<SetExpr> {
    with_stack(|| {
        let mut left = simple_query(p)?;
        loop {
            let (op, power) = match p.word() {
                Some("union") => (SetOperator::Union, 1),
                Some("except") => (SetOperator::Except, 1),
                Some("intersect") => (SetOperator::Intersect, 2),
                _ => return Ok(left),
            };
            if power <= min {
                return Ok(left);
            }
            p.advance();
            let set_quantifier = if p.eat(&["all"]) {
                SetQuantifier::All
            } else if p.eat(&["distinct"]) {
                SetQuantifier::Distinct
            } else {
                SetQuantifier::None
            };
            let right = Box::new(set_operations(p, power)?);
            left = SetExpr::SetOperation {
                left: Box::new(left),
                op,
                set_quantifier,
                right,
            };
        }
    })
}

fn simple_query(p: &mut Parser<'_>) -> Parse<SetExpr> {
    match p.word() {
        Some("select") => Ok(SetExpr::Select(Box::new(select(p)?))),
        Some("values") => {
            p.advance();
            let rows = p.commas(|p| {
                let content = p.parens(|p| p.commas(expr))?;
                Ok(Parens::with_empty_span(content))
            })?;
            Ok(SetExpr::Values(Values {
                explicit_row: false,
                value_keyword: false,
                rows,
            }))
        }
        Some("table") => {
            let wildcard = wildcard_at(p.next_token());
            let (name, only) = crate::ddl::inheritance::table_name(p)?;
            let mut out = bare_select(AttachedToken::empty());
            out.projection = vec![SelectItem::Wildcard(wildcard)];
            out.from = vec![super::from::plain_table(p, name, only)];
            Ok(SetExpr::Select(Box::new(out)))
        }
        _ if matches!(p.peek().token, Token::LParen) => Ok(SetExpr::Query(p.parens(query)?)),
        _ => p.unexpected(),
    }
}

fn bare_select(select_token: AttachedToken) -> Select {
    Select {
        select_token,
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection: Vec::new(),
        exclude: None,
        into: None,
        from: Vec::new(),
        lateral_views: Vec::new(),
        prewhere: None,
        selection: None,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    }
}

fn select(p: &mut Parser<'_>) -> Parse<Select> {
    let mut out = bare_select(AttachedToken(p.next_token()));
    if p.eat(&["distinct"]) {
        out.distinct = Some(if p.eat(&["on"]) {
            Distinct::On(p.parens(|p| p.commas(expr))?)
        } else {
            Distinct::Distinct
        });
    } else {
        p.eat(&["all"]);
    }
    out.projection = match p.word() {
        Some(
            "from" | "where" | "group" | "having" | "window" | "union" | "except" | "intersect"
            | "order" | "limit" | "offset" | "fetch" | "for" | "into",
        ) => Vec::new(),
        _ if p.finished() || matches!(p.peek().token, Token::RParen) => Vec::new(),
        _ => p.commas(target)?,
    };
    if p.eat(&["into"]) {
        let temporary = p.eat(&["temporary"]) || p.eat(&["temp"]);
        let unlogged = p.eat(&["unlogged"]);
        let table = p.eat(&["table"]);
        out.into = Some(SelectInto {
            temporary,
            unlogged,
            table,
            targets: vec![Expr::CompoundIdentifier(
                p.qualified()?
                    .0
                    .iter()
                    .filter_map(|part| part.as_ident().cloned())
                    .collect(),
            )],
        });
    }
    if p.eat(&["from"]) {
        out.from = table_list(p)?;
    }
    if p.eat(&["where"]) {
        out.selection = Some(expr(p)?);
    }
    if p.eat(&["group", "by"]) {
        if !p.eat(&["all"]) && p.eat(&["distinct"]) {
            p.clauses().distinct_groupings.insert(out.id());
        }
        out.group_by = GroupByExpr::Expressions(p.commas(group_item)?, Vec::new());
    }
    if p.eat(&["having"]) {
        out.having = Some(expr(p)?);
    }
    if p.eat(&["window"]) {
        out.named_window = p.commas(named_window)?;
    }

    Ok(out)
}

/// One definition of a WINDOW clause.
fn named_window(p: &mut Parser<'_>) -> Parse<NamedWindowDefinition> {
    let name = p.column_id()?;
    p.expect_words(&["as"])?;
    let spec = NamedWindowExpr::WindowSpec(p.parens(|p| window_body(p, name.id()))?);
    Ok(NamedWindowDefinition(name, spec))
}

/// Parses the select list after RETURNING.
pub(crate) fn target_list(p: &mut Parser<'_>) -> Parse<Vec<SelectItem>> {
    p.commas(target)
}

/// A wildcard at `token`. When a view's query is stored, the column names replace the text that `token` spans.
fn wildcard_at(token: TokenWithSpan) -> WildcardAdditionalOptions {
    WildcardAdditionalOptions {
        wildcard_token: AttachedToken(token),
        ..WildcardAdditionalOptions::default()
    }
}

fn target(p: &mut Parser<'_>) -> Parse<SelectItem> {
    let start = p.peek().span;
    let star = |p: &Parser<'_>| {
        wildcard_at(TokenWithSpan::new(
            Token::Mul,
            start.union(&p.previous().span),
        ))
    };
    if matches!(p.peek().token, Token::Mul) {
        p.advance();
        return Ok(SelectItem::Wildcard(star(p)));
    }
    let e = expr(p)?;
    let has_alias = p.eat(&["as"])
        || matches!(&p.peek().token, Token::Word(w) if w.quote_style.is_some() || keywords::is_bare_label(&w.value));
    let alias = has_alias.then(|| p.label()).transpose()?;
    Ok(match (expanded_by_star(&e), alias) {
        (Some(kind), _) => SelectItem::QualifiedWildcard(kind, star(p)),
        (None, Some(alias)) => SelectItem::ExprWithAlias { expr: e, alias },
        (None, None) => SelectItem::UnnamedExpr(e),
    })
}

/// What precedes `.*` in an item of a select list. As in PostgreSQL, parentheses and an alias change nothing.
fn expanded_by_star(mut e: &Expr) -> Option<SelectItemQualifiedWildcardKind> {
    while let Expr::Nested(inner) = e {
        e = inner;
    }
    match e {
        Expr::QualifiedWildcard(name, _) => {
            Some(SelectItemQualifiedWildcardKind::ObjectName(name.clone()))
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            let inner = match access_chain.as_slice() {
                [AccessExpr::Dot(Expr::Wildcard(_))] => Expr::clone(root),
                [path @ .., AccessExpr::Dot(Expr::Wildcard(_))] => Expr::CompoundFieldAccess {
                    root: root.clone(),
                    access_chain: path.to_vec(),
                },
                _ => return None,
            };
            Some(SelectItemQualifiedWildcardKind::Expr(inner))
        }
        _ => None,
    }
}

fn group_item(p: &mut Parser<'_>) -> Parse<Expr> {
    if matches!(p.peek().token, Token::LParen) && matches!(p.ahead(1), Token::RParen) {
        p.advance();
        p.advance();
        return Ok(Expr::GroupingSets(vec![Vec::new()]));
    }
    let list = |p: &mut Parser<'_>| -> Parse<Vec<Vec<Expr>>> {
        p.parens(|p| {
            p.commas(|p| {
                Ok(match group_item(p)? {
                    Expr::Tuple(items) => items,
                    Expr::Nested(e) => vec![*e],
                    Expr::GroupingSets(sets) if sets == [Vec::new()] => Vec::new(),
                    e => vec![e],
                })
            })
        })
    };
    if p.at(&["rollup"]) && matches!(p.ahead(1), Token::LParen) {
        p.advance();
        return Ok(Expr::Rollup(list(p)?));
    }
    if p.at(&["cube"]) && matches!(p.ahead(1), Token::LParen) {
        p.advance();
        return Ok(Expr::Cube(list(p)?));
    }
    if p.eat(&["grouping", "sets"]) {
        return Ok(Expr::GroupingSets(list(p)?));
    }
    expr(p)
}

/// The operator after USING. Only those that compare text by its bytes remain as operators.
fn ordering_operator(p: &mut Parser<'_>) -> Parse<OrderBySort> {
    let (position, span) = (p.position(), p.peek().span);
    let name = match p.at(&["operator"]) {
        true => crate::expressions::expr::operator_name(p)?,
        false => crate::expressions::expr::any_operator(p)?,
    };
    let error = match name.as_str() {
        "<" => return Ok(OrderBySort::Asc),
        ">" => return Ok(OrderBySort::Desc),
        "~<~" | "~>~" => {
            let name = Ident::with_span(span, name);
            return Ok(OrderBySort::Using(vec![name].into()));
        }
        "*<" | "*>" => SqlError::unsupported("ORDER BY ... USING with this operator"),
        _ if name.contains('.') => SqlError::unsupported("ORDER BY ... USING with this operator"),
        _ => SqlError::new(
            pontoon_base::error::SqlState::WRONG_OBJECT_TYPE,
            format!("operator {name} is not a valid ordering operator"),
        )
        .with_hint("Ordering operators must be \"<\" or \">\" members of btree operator families."),
    };
    Err(error.at(position).into())
}

/// Parses the keys after ORDER BY.
pub(crate) fn order_by_list(p: &mut Parser<'_>) -> Parse<Vec<OrderByExpr>> {
    p.commas(|p| {
        let e = expr(p)?;
        let sort = if p.eat(&["asc"]) {
            Some(OrderBySort::Asc)
        } else if p.eat(&["desc"]) {
            Some(OrderBySort::Desc)
        } else if p.eat(&["using"]) {
            Some(ordering_operator(p)?)
        } else {
            None
        };
        let nulls_first = nulls_first(p);
        Ok(OrderByExpr {
            expr: e,
            options: OrderByOptions { sort, nulls_first },
            with_fill: None,
        })
    })
}

/// Parses an optional NULLS FIRST or NULLS LAST.
pub(crate) fn nulls_first(p: &mut Parser<'_>) -> Option<bool> {
    let is_first = p.eat(&["nulls", "first"]);
    (is_first || p.eat(&["nulls", "last"])).then_some(is_first)
}

/// Parses the window name or definition after OVER. `owner` is the id of the function's name.
pub(crate) fn window_spec(p: &mut Parser<'_>, owner: NodeId) -> Parse<WindowType> {
    if matches!(p.peek().token, Token::LParen) {
        return Ok(WindowType::WindowSpec(p.parens(|p| window_body(p, owner))?));
    }
    Ok(WindowType::NamedWindow(p.column_id()?))
}

fn window_body(p: &mut Parser<'_>, owner: NodeId) -> Parse<WindowSpec> {
    let window_name = match &p.peek().token {
        Token::Word(w) if w.quote_style.is_some() => Some(p.label()?),
        Token::Word(w)
            if keywords::is_column_name(&w.value)
                && !matches!(w.value.as_str(), "partition" | "rows" | "range" | "groups") =>
        {
            Some(p.label()?)
        }
        _ => None,
    };
    let partition_by = if p.eat(&["partition", "by"]) {
        p.commas(expr)?
    } else {
        Vec::new()
    };
    let order_by = if p.eat(&["order", "by"]) {
        order_by_list(p)?
    } else {
        Vec::new()
    };
    let units = if p.eat(&["rows"]) {
        Some(WindowFrameUnits::Rows)
    } else if p.eat(&["range"]) {
        Some(WindowFrameUnits::Range)
    } else if p.eat(&["groups"]) {
        Some(WindowFrameUnits::Groups)
    } else {
        None
    };
    let window_frame = match units {
        None => None,
        Some(units) => {
            let (start_bound, end_bound) = if p.eat(&["between"]) {
                let start = frame_bound(p)?;
                p.expect_words(&["and"])?;
                (start, Some(frame_bound(p)?))
            } else {
                (frame_bound(p)?, None)
            };
            if let Some(exclusion) = exclusion(p)? {
                p.clauses().exclusions.insert(owner, exclusion);
            }
            Some(WindowFrame {
                units,
                start_bound,
                end_bound,
            })
        }
    };
    Ok(WindowSpec {
        window_name,
        partition_by,
        order_by,
        window_frame,
    })
}

/// Parses an optional EXCLUDE.
fn exclusion(p: &mut Parser<'_>) -> Parse<Option<Exclusion>> {
    if !p.eat(&["exclude"]) || p.eat(&["no", "others"]) {
        Ok(None)
    } else if p.eat(&["current", "row"]) {
        Ok(Some(Exclusion::CurrentRow))
    } else if p.eat(&["group"]) {
        Ok(Some(Exclusion::Group))
    } else if p.eat(&["ties"]) {
        Ok(Some(Exclusion::Ties))
    } else {
        p.unexpected()
    }
}

fn frame_bound(p: &mut Parser<'_>) -> Parse<WindowFrameBound> {
    if p.eat(&["current", "row"]) {
        return Ok(WindowFrameBound::CurrentRow);
    }
    let offset = if p.at(&["unbounded", "preceding"]) || p.at(&["unbounded", "following"]) {
        p.advance();
        None
    } else {
        Some(Box::new(expr(p)?))
    };
    if p.eat(&["preceding"]) {
        return Ok(WindowFrameBound::Preceding(offset));
    }
    p.expect_words(&["following"])?;
    Ok(WindowFrameBound::Following(offset))
}

/// Parses an optional table alias with column names or definitions. After a function (`function`), the form
/// `AS (a int, ...)` is allowed too; its alias has an empty name.
pub(crate) fn table_alias(p: &mut Parser<'_>, function: bool) -> Parse<Option<TableAlias>> {
    let explicit = p.eat(&["as"]);
    if explicit && function && matches!(p.peek().token, Token::LParen) {
        let columns = alias_columns(p)?;
        let name = Ident::new("");
        return Ok(Some(TableAlias {
            explicit,
            name,
            columns,
            at: None,
        }));
    }
    let has_alias = match &p.peek().token {
        Token::Word(w) => w.quote_style.is_some() || keywords::is_column_name(&w.value),
        _ => false,
    };
    if !has_alias {
        return if explicit { p.unexpected() } else { Ok(None) };
    }
    let name = p.column_id()?;
    let columns = match p.peek().token {
        Token::LParen => alias_columns(p)?,
        _ => Vec::new(),
    };
    Ok(Some(TableAlias {
        explicit,
        name,
        columns,
        at: None,
    }))
}

fn alias_columns(p: &mut Parser<'_>) -> Parse<Vec<TableAliasColumnDef>> {
    p.parens(|p| {
        p.commas(|p| {
            let name = p.column_id()?;
            let data_type = match p.peek().token {
                Token::Comma | Token::RParen => None,
                _ => Some(type_name::type_name(p)?),
            };
            Ok(TableAliasColumnDef { name, data_type })
        })
    })
}

/// The identifiers of an object name.
pub(crate) fn parts(name: &ObjectName) -> Vec<&Ident> {
    name.0
        .iter()
        .filter_map(|part| match part {
            ObjectNamePart::Identifier(i) => Some(i),
            ObjectNamePart::Function(_) => None,
        })
        .collect()
}
