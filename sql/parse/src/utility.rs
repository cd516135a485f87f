//! Parses utility statements: transactions, variables, EXECUTE, cursors, COPY, EXPLAIN, LOCK and maintenance.

use pontoon_kv_api::LockMode;
use sqlparser::tokenizer::Token;

use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::expressions::type_name::interval_fields;
use crate::statement::{
    Copy, CopyOption, CopySubject, DeclareCursor, Execute, Explain, Fetch, FetchDirection,
    Isolation, LockTable, Maintenance, Set, SetValue, Statement, TransactionModes,
};

/// Parses transaction modes, as after BEGIN or START TRANSACTION.
pub(crate) fn modes(p: &mut Parser<'_>) -> Parse<TransactionModes> {
    let mut out = TransactionModes::default();
    loop {
        if p.eat(&["isolation", "level"]) {
            out.isolation = Some(if p.eat(&["read", "uncommitted"]) {
                Isolation::ReadUncommitted
            } else if p.eat(&["read", "committed"]) {
                Isolation::ReadCommitted
            } else if p.eat(&["repeatable", "read"]) {
                Isolation::RepeatableRead
            } else {
                p.expect_words(&["serializable"])?;
                Isolation::Serializable
            });
        } else if p.eat(&["read", "only"]) {
            out.read_only = Some(true);
        } else if p.eat(&["read", "write"]) {
            out.read_only = Some(false);
        } else if p.eat(&["deferrable"]) {
            out.deferrable = Some(true);
        } else if p.eat(&["not", "deferrable"]) {
            out.deferrable = Some(false);
        } else {
            return Ok(out);
        }
        if p.eat_token(&Token::Comma) && p.finished() {
            return p.unexpected();
        }
    }
}

/// WORK or TRANSACTION.
pub(crate) fn skip_work_keyword(p: &mut Parser<'_>) {
    if !p.eat(&["work"]) {
        p.eat(&["transaction"]);
    }
}

/// `AND [NO] CHAIN`
pub(crate) fn chain(p: &mut Parser<'_>) -> Parse<bool> {
    if !p.eat(&["and"]) {
        return Ok(false);
    }
    let no = p.eat(&["no"]);
    p.expect_words(&["chain"])?;
    Ok(!no)
}

/// Parses the rest of ROLLBACK.
pub(crate) fn rollback(p: &mut Parser<'_>) -> Parse<Statement> {
    skip_work_keyword(p);
    if p.eat(&["to"]) {
        p.eat(&["savepoint"]);
        return Ok(Statement::RollbackTo(p.column_id()?.value));
    }
    Ok(Statement::Rollback { chain: chain(p)? })
}

/// Parses a variable name, which may be qualified.
fn variable(p: &mut Parser<'_>) -> Parse<String> {
    let mut name = p.column_id()?.value;
    while p.eat_token(&Token::Period) {
        name = format!("{name}.{}", p.label()?.value);
    }
    Ok(name)
}

/// A SET of the variable `name` to one value; `None` stands for DEFAULT.
fn set_statement(name: &str, local: bool, value: Option<SetValue>) -> Statement {
    Statement::Set(Set {
        name: name.to_owned(),
        local,
        values: value.map(|v| vec![v]),
    })
}

/// Whether a custom variable follows. Its prefix may be a keyword, as in `session.user_id`.
fn at_custom_variable(p: &Parser<'_>) -> bool {
    p.ahead(1) == &Token::Period
}

/// Parses the rest of SET.
pub(crate) fn set(p: &mut Parser<'_>) -> Parse<Statement> {
    if at_custom_variable(p) {
        return set_variable(p, false);
    }
    if p.eat(&["constraints"]) {
        let names = match p.eat(&["all"]) {
            true => Vec::new(),
            false => p.commas(Parser::qualified)?,
        };
        let deferred = p.eat(&["deferred"]);
        if !deferred {
            p.expect_words(&["immediate"])?;
        }
        return Ok(Statement::SetConstraints { names, deferred });
    }
    let local = p.eat(&["local"]);
    let characteristics = ["session", "characteristics", "as", "transaction"];
    if !local && !p.at(&["session", "authorization"]) && !p.at(&characteristics) {
        p.eat(&["session"]);
    }
    if at_custom_variable(p) {
        return set_variable(p, local);
    }
    if p.eat(&["transaction", "snapshot"]) {
        return Ok(Statement::SetSnapshot(p.string()?));
    }
    let session = p.eat(&characteristics);
    if session && local {
        return crate::ddl::table::refuse(p, "SET LOCAL SESSION CHARACTERISTICS");
    }
    if session || p.eat(&["transaction"]) {
        let modes = modes(p)?;
        return Ok(Statement::SetTransaction { session, modes });
    }
    set_keyword_or_variable(p, local)
}

/// Parses SET after LOCAL or SESSION, for the settings with a syntax of their own and for all others.
fn set_keyword_or_variable(p: &mut Parser<'_>, local: bool) -> Parse<Statement> {
    if p.eat(&["session", "authorization"]) {
        let value = if p.eat(&["default"]) {
            None
        } else {
            Some(set_value(p)?)
        };
        return Ok(set_statement("session_authorization", local, value));
    }
    if p.eat(&["time", "zone"]) {
        let value = if p.eat(&["default"]) || p.eat(&["local"]) {
            None
        } else if p.eat(&["interval"]) {
            let text = p.string()?;
            Some(SetValue::Interval(text, interval_fields(p)?))
        } else {
            Some(set_value(p)?)
        };
        return Ok(set_statement("timezone", local, value));
    }
    if p.eat(&["names"]) {
        let value = if p.finished() || p.eat(&["default"]) {
            None
        } else {
            Some(set_value(p)?)
        };
        return Ok(set_statement("client_encoding", local, value));
    }
    if p.eat(&["schema"]) {
        let value = SetValue::String(p.string()?);
        return Ok(set_statement("search_path", local, Some(value)));
    }
    set_variable(p, local)
}

/// Parses `name = value, ...`.
fn set_variable(p: &mut Parser<'_>, local: bool) -> Parse<Statement> {
    let name = variable(p)?;
    if !p.eat_token(&Token::Eq) {
        if name == "role" && !p.at(&["to"]) {
            return Ok(set_statement("role", local, Some(set_value(p)?)));
        }
        p.expect_words(&["to"])?;
    }
    if p.eat(&["default"]) {
        return Ok(Statement::Set(Set {
            name,
            local,
            values: None,
        }));
    }
    let values = p.commas(set_value)?;
    Ok(Statement::Set(Set {
        name,
        local,
        values: Some(values),
    }))
}

/// Parses a value of SET or of an option: a word, a string or a signed number.
pub(crate) fn set_value(p: &mut Parser<'_>) -> Parse<SetValue> {
    let token = p.next_token();
    Ok(match token.token {
        Token::SingleQuotedString(s) => SetValue::String(s),
        Token::Word(w) => SetValue::Word(w.value),
        Token::Number(n, _) => SetValue::Number(n),
        Token::Minus | Token::Plus => {
            let negative = matches!(token.token, Token::Minus);
            match p.eat_number() {
                Some(n) if negative => SetValue::Number(format!("-{n}")),
                Some(n) => SetValue::Number(n),
                None => return p.unexpected(),
            }
        }
        _ => {
            p.back();
            return p.unexpected();
        }
    })
}

/// Parses the rest of RESET.
pub(crate) fn reset(p: &mut Parser<'_>) -> Parse<Statement> {
    if p.eat(&["all"]) {
        return Ok(Statement::Reset(None));
    }
    if p.eat(&["time", "zone"]) {
        return Ok(Statement::Reset(Some("timezone".into())));
    }
    if p.eat(&["transaction", "isolation", "level"]) {
        return Ok(Statement::Reset(Some("transaction_isolation".into())));
    }
    if p.eat(&["session", "authorization"]) {
        return Ok(Statement::Reset(Some("session_authorization".into())));
    }
    Ok(Statement::Reset(Some(variable(p)?)))
}

/// Parses the rest of SHOW.
pub(crate) fn show(p: &mut Parser<'_>) -> Parse<Statement> {
    if p.eat(&["all"]) {
        return Ok(Statement::Show("all".into()));
    }
    if p.eat(&["time", "zone"]) {
        return Ok(Statement::Show("timezone".into()));
    }
    if p.eat(&["transaction", "isolation", "level"]) {
        return Ok(Statement::Show("transaction_isolation".into()));
    }
    if p.eat(&["session", "authorization"]) {
        return Ok(Statement::Show("session_authorization".into()));
    }
    Ok(Statement::Show(variable(p)?))
}

/// Parses the rest of EXECUTE.
pub(crate) fn execute(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?.value;
    let args = match p.peek().token {
        Token::LParen => p.parens(|p| p.commas(expr))?,
        _ => Vec::new(),
    };
    Ok(Statement::Execute(Execute { name, args }))
}

/// Parses the rest of DECLARE.
pub(crate) fn declare(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?.value;
    let (mut binary, mut scroll) = (false, None);
    loop {
        if p.eat(&["binary"]) {
            binary = true;
        } else if p.eat(&["no", "scroll"]) {
            scroll = Some(false);
        } else if p.eat(&["scroll"]) {
            scroll = Some(true);
        } else if !p.eat(&["insensitive"]) && !p.eat(&["asensitive"]) {
            break;
        }
    }
    p.expect_words(&["cursor"])?;
    let hold = if p.eat(&["with", "hold"]) {
        true
    } else {
        p.eat(&["without", "hold"]);
        false
    };
    p.expect_words(&["for"])?;
    let start = p.index();
    let query = crate::queries::query::query_tree(p)?;
    let text = p.text_since(start);
    Ok(Statement::Declare(Box::new(DeclareCursor {
        name,
        binary,
        scroll,
        hold,
        query,
        text,
    })))
}

/// Parses the rest of FETCH or MOVE.
pub(crate) fn fetch(p: &mut Parser<'_>, is_move: bool) -> Parse<Statement> {
    let from = |p: &mut Parser<'_>| {
        if !p.eat(&["from"]) {
            p.eat(&["in"]);
        }
    };
    let direction = match p.word() {
        Some("next") => {
            p.advance();
            FetchDirection::Forward(1)
        }
        Some("prior") => {
            p.advance();
            FetchDirection::Forward(-1)
        }
        Some("first") => {
            p.advance();
            FetchDirection::Absolute(1)
        }
        Some("last") => {
            p.advance();
            FetchDirection::Absolute(-1)
        }
        Some("absolute") => {
            p.advance();
            FetchDirection::Absolute(p.integer()?)
        }
        Some("relative") => {
            p.advance();
            FetchDirection::RelativeOne(p.integer()?)
        }
        Some("all") => {
            p.advance();
            FetchDirection::Forward(i64::MAX)
        }
        Some(word @ ("forward" | "backward")) => {
            let back = word == "backward";
            p.advance();
            if p.eat(&["all"]) {
                FetchDirection::Forward(if back { i64::MIN } else { i64::MAX })
            } else if matches!(
                p.peek().token,
                Token::Number(..) | Token::Minus | Token::Plus
            ) {
                let n = p.integer()?;
                FetchDirection::Forward(if back { n.saturating_neg() } else { n })
            } else {
                FetchDirection::Forward(if back { -1 } else { 1 })
            }
        }
        None if matches!(
            p.peek().token,
            Token::Number(..) | Token::Minus | Token::Plus
        ) =>
        {
            FetchDirection::Forward(p.integer()?)
        }
        _ => FetchDirection::Forward(1),
    };
    from(p);
    let cursor = p.column_id()?.value;
    Ok(Statement::Fetch(Fetch {
        cursor,
        direction,
        is_move,
    }))
}

/// Parses the rest of COPY.
pub(crate) fn copy(p: &mut Parser<'_>) -> Parse<Statement> {
    let mut options = Vec::new();
    if p.eat(&["binary"]) {
        options.push(("format".to_owned(), CopyOption::Text("binary".to_owned())));
    }
    let subject = if matches!(p.peek().token, Token::LParen) {
        let statement = p.parens(crate::queries::with::top_statement)?;
        CopySubject::Query(Box::new(statement))
    } else {
        let name = p.qualified()?;
        let columns = match p.peek().token {
            Token::LParen => p.column_list()?,
            _ => Vec::new(),
        };
        CopySubject::Table(name, columns)
    };
    let from = matches!(subject, CopySubject::Table(..)) && p.eat(&["from"]);
    if !from {
        p.expect_words(&["to"])?;
    }
    let file = if p.eat(&["stdin"]) || p.eat(&["stdout"]) {
        None
    } else {
        p.eat(&["program"]);
        Some(p.string()?)
    };
    let with = p.eat(&["with"]);
    if matches!(p.peek().token, Token::LParen) {
        options.extend(p.parens(|p| p.commas(copy_option))?);
    } else if with || !p.finished() {
        copy_options_old(p, &mut options)?;
    }
    let filter = if p.eat(&["where"]) {
        Some(expr(p)?)
    } else {
        None
    };
    Ok(Statement::Copy(Box::new(Copy {
        subject,
        from,
        file,
        options,
        filter,
    })))
}

fn copy_option(p: &mut Parser<'_>) -> Parse<(String, CopyOption)> {
    let name = p.label()?.value;
    let value = match &p.peek().token {
        Token::Comma | Token::RParen => CopyOption::On,
        Token::Mul => {
            p.advance();
            CopyOption::All
        }
        Token::LParen => {
            CopyOption::Columns(p.column_list()?.into_iter().map(|i| i.value).collect())
        }
        _ => CopyOption::Text(set_value(p)?.text().to_owned()),
    };
    Ok((name, value))
}

/// Parses COPY options in the syntax of PostgreSQL before 9.0.
fn copy_options_old(p: &mut Parser<'_>, options: &mut Vec<(String, CopyOption)>) -> Parse<()> {
    let text = |s: &str| CopyOption::Text(s.to_owned());
    loop {
        let (name, value) = match p.word() {
            Some("binary") => ("format", text("binary")),
            Some("csv") => ("format", text("csv")),
            Some("header") => ("header", CopyOption::On),
            Some("freeze") => ("freeze", CopyOption::On),
            Some(word @ ("delimiter" | "null" | "quote" | "escape" | "encoding")) => {
                let name = match word {
                    "delimiter" => "delimiter",
                    "null" => "null",
                    "quote" => "quote",
                    "escape" => "escape",
                    _ => "encoding",
                };
                p.advance();
                p.eat(&["as"]);
                options.push((name.to_owned(), CopyOption::Text(p.string()?)));
                continue;
            }
            Some("force") => {
                p.advance();
                let name = if p.eat(&["quote"]) {
                    "force_quote"
                } else if p.eat(&["not", "null"]) {
                    "force_not_null"
                } else {
                    p.expect_words(&["null"])?;
                    "force_null"
                };
                let value = if p.eat_token(&Token::Mul) {
                    CopyOption::All
                } else {
                    let columns = p.commas(Parser::column_id)?;
                    CopyOption::Columns(columns.into_iter().map(|i| i.value).collect())
                };
                options.push((name.to_owned(), value));
                continue;
            }
            _ => return Ok(()),
        };
        p.advance();
        options.push((name.to_owned(), value));
    }
}

/// Parses the options between EXPLAIN and its statement.
pub(crate) fn explain_options(p: &mut Parser<'_>) -> Parse<Vec<(String, Option<String>)>> {
    let mut options = Vec::new();
    if matches!(p.peek().token, Token::LParen) && !crate::queries::query::paren_is_query(p) {
        return p.parens(|p| p.commas(utility_option));
    }
    if p.eat(&["analyze"]) || p.eat(&["analyse"]) {
        options.push(("analyze".to_owned(), None));
    }
    if p.eat(&["verbose"]) {
        options.push(("verbose".to_owned(), None));
    }
    Ok(options)
}

/// An EXPLAIN.
pub(crate) fn explain(options: Vec<(String, Option<String>)>, statement: Statement) -> Statement {
    Statement::Explain(Box::new(Explain { options, statement }))
}

/// An option in the parentheses of EXPLAIN, VACUUM or ANALYZE.
fn utility_option(p: &mut Parser<'_>) -> Parse<(String, Option<String>)> {
    let name = option_name(p)?;
    let value = match p.peek().token {
        Token::Comma | Token::RParen => None,
        _ => Some(set_value(p)?.text().to_owned()),
    };
    Ok((name, value))
}

fn option_name(p: &mut Parser<'_>) -> Parse<String> {
    match p.eat(&["analyse"]) {
        true => Ok("analyze".to_owned()),
        false => Ok(p.label()?.value),
    }
}

/// Parses the rest of VACUUM or ANALYZE.
pub(crate) fn maintenance(p: &mut Parser<'_>, is_vacuum: bool) -> Parse<Statement> {
    let (mut options, mut tables) = (Vec::new(), Vec::new());
    if matches!(p.peek().token, Token::LParen) {
        options = p.parens(|p| p.commas(utility_option))?;
    }
    while matches!(
        p.word(),
        Some("full" | "freeze" | "verbose" | "analyze" | "analyse")
    ) {
        options.push((option_name(p)?, None));
    }
    if !p.finished() {
        tables = p.commas(|p| {
            if p.at(&["only"]) {
                return crate::ddl::table::refuse(p, "ONLY in VACUUM or ANALYZE");
            }
            let name = p.qualified()?;
            match p.peek().token {
                Token::LParen => Ok((name, p.column_list()?)),
                _ => Ok((name, Vec::new())),
            }
        })?;
    }
    Ok(Statement::Maintenance(Box::new(Maintenance {
        is_vacuum,
        options,
        tables,
    })))
}

/// Parses the rest of LOCK.
pub(crate) fn lock_table(p: &mut Parser<'_>) -> Parse<Statement> {
    p.eat(&["table"]);
    let tables = p.commas(|p| {
        let only = p.eat(&["only"]);
        Ok((p.qualified()?, only))
    })?;
    let mut mode = LockMode::AccessExclusive;
    if p.eat(&["in"]) {
        let Some((_, named)) = LOCK_MODES.into_iter().find(|(words, _)| p.eat(words)) else {
            return p.unexpected();
        };
        p.expect_words(&["mode"])?;
        mode = named;
    }
    let nowait = p.eat(&["nowait"]);
    Ok(Statement::Lock(LockTable {
        tables,
        mode,
        nowait,
    }))
}

/// The modes of LOCK TABLE, each before those that are a prefix of it.
const LOCK_MODES: [(&[&str], LockMode); 8] = [
    (&["access", "share"], LockMode::AccessShare),
    (&["row", "share"], LockMode::RowShare),
    (&["row", "exclusive"], LockMode::RowExclusive),
    (
        &["share", "update", "exclusive"],
        LockMode::ShareUpdateExclusive,
    ),
    (&["share", "row", "exclusive"], LockMode::ShareRowExclusive),
    (&["share"], LockMode::Share),
    (&["exclusive"], LockMode::Exclusive),
    (&["access", "exclusive"], LockMode::AccessExclusive),
];
