//! Parses the DDL of sequences, views (also materialized) and schemas, and CLUSTER, DROP, TRUNCATE and COMMENT.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::constraint::optional_columns;
use super::storage::{parenthesized, storage_options};
use crate::command::skip_unsupported;
use crate::cursor::{Parse, Parser};
use crate::ddl::function::RoutineKeyword;
use crate::expressions::type_name::type_name;
use crate::queries::query::query_tree;
use crate::statement::{
    AlterAction, AlterSequence, AlterTable, Comment, CommentTarget, CreateSchema, CreateSequence,
    CreateTableAs, CreateView, Drop, ObjectKind, Refresh, SchemaChange, SequenceOptions, Statement,
    StorageOption, Truncate,
};

/// Parses one sequence option, if present.
pub(crate) fn sequence_option(p: &mut Parser<'_>, out: &mut SequenceOptions) -> Parse<bool> {
    match p.word() {
        Some("as") => {
            p.advance();
            out.ty = Some(type_name(p)?);
        }
        Some("start") => {
            p.advance();
            p.eat(&["with"]);
            out.start = Some(p.integer()?);
        }
        Some("restart") => {
            p.advance();
            let with = p.eat(&["with"]);
            let number = matches!(
                p.peek().token,
                Token::Number(..) | Token::Minus | Token::Plus
            );
            out.restart = Some(if with || number {
                Some(p.integer()?)
            } else {
                None
            });
        }
        Some("increment") => {
            p.advance();
            p.eat(&["by"]);
            out.increment = Some(p.integer()?);
        }
        Some("minvalue") => {
            p.advance();
            out.min = Some(Some(p.integer()?));
        }
        Some("maxvalue") => {
            p.advance();
            out.max = Some(Some(p.integer()?));
        }
        Some("no") => {
            p.advance();
            if p.eat(&["minvalue"]) {
                out.min = Some(None);
            } else if p.eat(&["maxvalue"]) {
                out.max = Some(None);
            } else {
                p.expect_words(&["cycle"])?;
                out.cycle = Some(false);
            }
        }
        Some("cache") => {
            p.advance();
            out.cache = Some(p.integer()?);
        }
        Some("cycle") => {
            p.advance();
            out.cycle = Some(true);
        }
        Some(word @ ("logged" | "unlogged")) => {
            out.is_unlogged = Some(word == "unlogged");
            p.advance();
        }
        Some("owned") => {
            p.expect_words(&["owned", "by"])?;
            let name = p.qualified()?;
            let parts = crate::queries::query::parts(&name);
            let none = parts.len() == 1 && parts.first().is_some_and(|i| i.value == "none");
            out.owned_by = Some(if none { None } else { Some(name) });
        }
        Some("sequence") => {
            p.expect_words(&["sequence", "name"])?;
            out.name = Some(p.qualified()?);
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Parses any sequence options.
pub(crate) fn sequence_options(p: &mut Parser<'_>) -> Parse<SequenceOptions> {
    let mut out = SequenceOptions::default();
    while sequence_option(p, &mut out)? {}
    Ok(out)
}

/// Parses the rest of CREATE SEQUENCE.
pub(crate) fn create_sequence(p: &mut Parser<'_>, is_unlogged: bool) -> Parse<Statement> {
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    let name = p.qualified()?;
    let options = SequenceOptions {
        is_unlogged: Some(is_unlogged),
        ..sequence_options(p)?
    };
    Ok(Statement::Ddl(SchemaChange::CreateSequence(Box::new(
        CreateSequence {
            name,
            if_not_exists,
            options,
        },
    ))))
}

/// Parses the rest of ALTER SEQUENCE.
pub(crate) fn alter_sequence(p: &mut Parser<'_>) -> Parse<Statement> {
    let if_exists = p.eat(&["if", "exists"]);
    let name = p.qualified()?;
    let action = if p.eat(&["rename", "to"]) {
        Some(AlterAction::Rename(p.column_id()?))
    } else if p.eat(&["set", "schema"]) {
        Some(AlterAction::SetSchema(p.column_id()?))
    } else if p.eat(&["owner", "to"]) {
        Some(AlterAction::Owner(super::role::role_name(p)?))
    } else {
        None
    };
    if let Some(action) = action {
        return Ok(Statement::Ddl(SchemaChange::AlterTable(Box::new(
            AlterTable {
                kind: ObjectKind::Sequence,
                name,
                only: false,
                if_exists,
                actions: vec![action],
            },
        ))));
    }
    let is_unlogged = p.eat(&["set", "unlogged"]);
    let options = match is_unlogged || p.eat(&["set", "logged"]) {
        true => SequenceOptions {
            is_unlogged: Some(is_unlogged),
            ..SequenceOptions::default()
        },
        false => sequence_options(p)?,
    };
    Ok(Statement::Ddl(SchemaChange::AlterSequence(Box::new(
        AlterSequence {
            name,
            if_exists,
            options,
        },
    ))))
}

/// Parses the rest of CREATE VIEW. A recursive view is short for one over WITH RECURSIVE.
pub(crate) fn create_view(
    p: &mut Parser<'_>,
    replace: bool,
    is_recursive: bool,
) -> Parse<Statement> {
    let name = p.qualified()?;
    let columns = if is_recursive {
        p.column_list()?
    } else {
        optional_columns(p)?
    };
    let mut options = if p.eat(&["with"]) {
        parenthesized(p)?
    } else {
        Vec::new()
    };
    p.expect_words(&["as"])?;
    let start = p.index();
    let (mut query, mut query_text) = (query_tree(p)?, p.definition_since(start));
    if p.eat(&["with"]) {
        let level = if p.eat(&["local"]) {
            "local"
        } else {
            "cascaded"
        };
        p.eat(&[level]);
        p.expect_words(&["check", "option"])?;
        options.push(StorageOption {
            name: "check_option".to_owned(),
            value: Some(level.to_owned()),
        });
    }
    if let Some(own) = name
        .0
        .last()
        .and_then(|part| part.as_ident())
        .filter(|_| is_recursive)
    {
        let (own, list) = (
            quoted(&own.value),
            Vec::from_iter(columns.iter().map(|c| quoted(&c.value))).join(", "),
        );
        query_text =
            format!("WITH RECURSIVE {own} ({list}) AS ({query_text}) SELECT {list} FROM {own}");
        query = crate::parse_query(&query_text)?;
    }
    Ok(Statement::Ddl(SchemaChange::CreateView(Box::new(
        CreateView {
            name,
            replace,
            columns,
            options,
            query,
            query_text,
        },
    ))))
}

/// False after WITH NO DATA.
pub(crate) fn with_data(p: &mut Parser<'_>) -> bool {
    p.eat(&["with", "data"]) || !p.eat(&["with", "no", "data"])
}

/// Parses the rest of CREATE MATERIALIZED VIEW.
pub(crate) fn create_materialized(p: &mut Parser<'_>) -> Parse<Statement> {
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    let (name, columns, options) = (p.qualified()?, optional_columns(p)?, storage_options(p)?);
    p.expect_words(&["as"])?;
    let start = p.index();
    Ok(Statement::Ddl(SchemaChange::CreateTableAs(Box::new(
        CreateTableAs {
            is_unlogged: false,
            name,
            if_not_exists,
            columns,
            query: Statement::Query(query_tree(p)?),
            view_text: Some(p.definition_since(start)),
            with_data: with_data(p),
            select_into: false,
            on_commit: None,
            options,
        },
    ))))
}

/// REFRESH MATERIALIZED VIEW.
pub(crate) fn refresh(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["refresh", "materialized", "view"])?;
    Ok(Statement::Ddl(SchemaChange::Refresh(Refresh {
        concurrently: p.eat(&["concurrently"]),
        name: p.qualified()?,
        with_data: with_data(p),
    })))
}

/// Parses the rest of CREATE SCHEMA.
pub(crate) fn create_schema(p: &mut Parser<'_>) -> Parse<Statement> {
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    let mut name = None;
    if !p.at(&["authorization"]) {
        name = Some(p.column_id()?.value);
    }
    let owner = if p.eat(&["authorization"]) {
        Some(super::role::role_name(p)?)
    } else {
        None
    };
    let mut elements = Vec::new();
    while p.at(&["create"]) || p.at(&["grant"]) {
        elements.push(schema_element(p)?);
    }
    if if_not_exists && !elements.is_empty() {
        let message = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).into());
    }
    Ok(Statement::Ddl(SchemaChange::CreateSchema(CreateSchema {
        name,
        if_not_exists,
        owner,
        elements,
    })))
}

/// Parses an object within CREATE SCHEMA.
fn schema_element(p: &mut Parser<'_>) -> Parse<SchemaChange> {
    use SchemaChange::{Access, CreateIndex, CreateSequence, CreateTable, CreateView};
    let position = p.position();
    let is_grant = p.at(&["grant"]);
    match p.nested(crate::command::statement)? {
        Statement::Ddl(
            element @ (CreateTable(_) | CreateView(_) | CreateIndex(_) | CreateSequence(_)),
        ) => Ok(element),
        Statement::Ddl(element @ SchemaChange::Trigger(_)) => Ok(element),
        Statement::Ddl(element @ Access(_)) if is_grant => Ok(element),
        _ => Err(SqlError::unsupported("this object within CREATE SCHEMA")
            .at(position)
            .into()),
    }
}

/// Parses CLUSTER.
pub(crate) fn cluster(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["cluster"])?;
    if matches!(p.peek().token, Token::LParen) {
        p.parens(|p| p.expect_words(&["verbose"]))?;
    }
    p.eat(&["verbose"]);
    if p.finished() {
        return Ok(Statement::Ddl(SchemaChange::Cluster(None, None)));
    }
    let name = p.qualified()?;
    let (table, index) = match name.0.as_slice() {
        [index] if p.eat(&["on"]) => (p.qualified()?, index.as_ident().cloned()),
        _ => (name, p.eat(&["using"]).then(|| p.column_id()).transpose()?),
    };
    Ok(Statement::Ddl(SchemaChange::Cluster(Some(table), index)))
}

/// Consumes the keywords of an object kind, if they are next.
pub(crate) fn object_kind(p: &mut Parser<'_>) -> Option<ObjectKind> {
    if p.eat(&["materialized", "view"]) {
        return Some(ObjectKind::MaterializedView);
    }
    let kind = match p.word() {
        Some("table") => ObjectKind::Table,
        Some("view") => ObjectKind::View,
        Some("index") => ObjectKind::Index,
        Some("sequence") => ObjectKind::Sequence,
        Some("schema") => ObjectKind::Schema,
        Some("type") => ObjectKind::Type,
        Some("domain") => ObjectKind::Domain,
        Some("extension") => ObjectKind::Extension,
        Some("collation") => ObjectKind::Collation,
        _ => return None,
    };
    p.advance();
    Some(kind)
}

/// Parses DROP after the object kind.
pub(crate) fn drop_objects(p: &mut Parser<'_>, kind: ObjectKind) -> Parse<Statement> {
    let concurrently = kind == ObjectKind::Index && p.eat(&["concurrently"]);
    let if_exists = p.eat(&["if", "exists"]);
    let names = p.commas(Parser::qualified)?;
    let cascade = p.eat(&["cascade"]);
    if !cascade {
        p.eat(&["restrict"]);
    }
    Ok(Statement::Ddl(SchemaChange::Drop(Drop {
        concurrently,
        kind,
        names,
        if_exists,
        cascade,
    })))
}

/// TRUNCATE.
pub(crate) fn truncate(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["truncate"])?;
    p.eat(&["table"]);
    let tables = p.commas(super::inheritance::table_name)?;
    let restart_identity = p.eat(&["restart", "identity"]);
    if !restart_identity {
        p.eat(&["continue", "identity"]);
    }
    let cascade = p.eat(&["cascade"]);
    if !cascade {
        p.eat(&["restrict"]);
    }
    Ok(Statement::Ddl(SchemaChange::Truncate(Truncate {
        tables,
        restart_identity,
        cascade,
    })))
}

/// COMMENT ON.
pub(crate) fn comment(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["comment", "on"])?;
    if p.eat(&["role"]) {
        return super::role::comment(p);
    }
    if let Some(end) = super::publication::ReplicationEnd::eat(p) {
        return super::publication::comment(p, end);
    }
    let target = if p.eat(&["column"]) {
        CommentTarget::Column(p.qualified()?)
    } else if p.eat(&["constraint"]) {
        let name: Ident = p.column_id()?;
        p.expect_words(&["on"])?;
        match p.eat(&["domain"]) {
            true => CommentTarget::DomainCheck(name, p.qualified()?),
            false => CommentTarget::Constraint(name, p.qualified()?),
        }
    } else if p.eat(&["policy"]) {
        let name = p.column_id()?;
        p.expect_words(&["on"])?;
        CommentTarget::Policy(name, p.qualified()?)
    } else if p.eat(&["rule"]) {
        let (name, table) = super::trigger::name_on_table(p)?;
        CommentTarget::Rule(name, table)
    } else if p.eat(&["trigger"]) {
        let (name, table) = super::trigger::name_on_table(p)?;
        CommentTarget::Trigger(name, table)
    } else if let Some(keyword) = RoutineKeyword::eat_any(p) {
        CommentTarget::Function(super::function::signature(p, keyword)?)
    } else if p.eat(&["database"]) {
        CommentTarget::Database(p.column_id()?.value)
    } else {
        match object_kind(p) {
            Some(kind) => CommentTarget::Object(kind, p.qualified()?),
            None => {
                return Ok(skip_unsupported(p, "COMMENT on this kind of object"));
            }
        }
    };
    p.expect_words(&["is"])?;
    let text = if p.eat(&["null"]) {
        None
    } else {
        Some(p.string()?)
    };
    Ok(Statement::Ddl(SchemaChange::Comment(Comment {
        target,
        text,
    })))
}
