//! Chooses the grammar rule of a statement by its first words, and parses the statements with little syntax,
//! such as COMMIT, PREPARE, NOTIFY and ALTER SCHEMA. Unsupported statements are recognized by name only.

use sqlparser::tokenizer::Token;

use crate::backup;
use crate::cursor::{Parse, ParseError, Parser};
use crate::ddl::function::RoutineKeyword;
use crate::ddl::publication::{self, ReplicationEnd};
use crate::ddl::{
    database, extension, grant, index, object, policy, role, storage, table, trigger, user_type,
};
use crate::queries::dml;
use crate::queries::with::top_statement;
use crate::statement::{ObjectKind, Prepare, SchemaChange, Statement};
use crate::utility;

/// Consumes the remaining tokens of an unsupported statement.
pub(crate) fn skip_unsupported(p: &mut Parser<'_>, what: &'static str) -> Statement {
    while !p.finished() {
        p.advance();
    }
    Statement::Unsupported(what)
}

/// Parses one statement.
pub(crate) fn statement(p: &mut Parser<'_>) -> Parse<Statement> {
    if matches!(p.peek().token, Token::LParen) {
        return top_statement(p);
    }
    let Some(word) = p.word().map(str::to_owned) else {
        return p.unexpected();
    };
    if let Some(done) = session_statement(p, &word)? {
        return Ok(done);
    }
    match word.as_str() {
        "select" | "values" | "with" | "table" | "merge" => top_statement(p),
        "insert" => dml::insert(p, None),
        "update" => match p.attempt(crate::ddl::catalog_update::catalog_update) {
            Some(statement) => Ok(statement),
            None => dml::update(p, None),
        },
        "delete" => dml::delete(p, None),
        "create" => create(p),
        "drop" => drop_statement(p),
        "alter" => alter(p),
        "truncate" => object::truncate(p),
        "comment" => object::comment(p),
        "copy" => {
            p.advance();
            utility::copy(p)
        }
        "explain" => explain(p),
        "prepare" => prepare(p),
        "declare" => {
            p.advance();
            utility::declare(p)
        }
        "grant" | "revoke" => grant::grant(p),
        "do" => crate::ddl::function::code_block(p),
        "call" => crate::ddl::function::call(p),
        "reindex" => index::reindex(p),
        "cluster" => object::cluster(p),
        "refresh" => object::refresh(p),
        "reassign" => role::reassign_owned(p),
        "security" => Ok(skip_unsupported(p, "SECURITY LABEL")),
        "import" => Ok(skip_unsupported(p, "IMPORT FOREIGN SCHEMA")),
        "load" => Ok(skip_unsupported(p, "LOAD")),
        _ => p.unexpected(),
    }
}

fn explain(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    let options = utility::explain_options(p)?;
    let start = p.index();
    let inner = p.nested(statement)?;
    match inner {
        Statement::Query(_)
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Merge(_)
        | Statement::WithWrites(_)
        | Statement::Ddl(SchemaChange::CreateTableAs(_))
        | Statement::Declare(_)
        | Statement::Execute(_)
        | Statement::Unsupported(_) => Ok(utility::explain(options, inner)),
        _ => Err(ParseError::Unexpected(start)),
    }
}

fn prepare(p: &mut Parser<'_>) -> Parse<Statement> {
    p.advance();
    if p.at(&["transaction"]) && !matches!(p.ahead(1), Token::LParen | Token::Word(_)) {
        p.advance();
        return Ok(Statement::PrepareTransaction(p.string()?));
    }
    let name = p.column_id()?.value;
    let types = match p.peek().token {
        Token::LParen => p.parens(|p| p.commas(crate::expressions::type_name::type_name))?,
        _ => Vec::new(),
    };
    p.expect_words(&["as"])?;
    let start = p.index();
    let inner = p.nested(statement)?;
    let text = p.text_since(start);
    Ok(Statement::Prepare(Box::new(Prepare {
        name,
        types,
        statement: inner,
        text,
    })))
}

/// Parses transaction, session and maintenance statements, and UNDROP TABLE, which restores a dropped table.
/// `word` is the next token; nothing is consumed if it starts none of these.
fn session_statement(p: &mut Parser<'_>, word: &str) -> Parse<Option<Statement>> {
    p.advance();
    Ok(Some(match word {
        "begin" => {
            utility::skip_work_keyword(p);
            Statement::Begin(utility::modes(p)?, "BEGIN")
        }
        "start" => {
            p.expect_words(&["transaction"])?;
            Statement::Begin(utility::modes(p)?, "START TRANSACTION")
        }
        "commit" if p.eat(&["prepared"]) => Statement::CommitPrepared(p.string()?),
        "rollback" if p.eat(&["prepared"]) => Statement::RollbackPrepared(p.string()?),
        "commit" | "end" => {
            utility::skip_work_keyword(p);
            Statement::Commit {
                chain: utility::chain(p)?,
            }
        }
        "rollback" | "abort" => utility::rollback(p)?,
        "savepoint" => Statement::Savepoint(p.column_id()?.value),
        "release" => {
            p.eat(&["savepoint"]);
            Statement::Release(p.column_id()?.value)
        }
        "set" => utility::set(p)?,
        "reset" => utility::reset(p)?,
        "show" => utility::show(p)?,
        "execute" => utility::execute(p)?,
        "deallocate" => {
            if p.at(&["prepare"]) && matches!(p.ahead(1), Token::Word(_)) {
                p.advance();
            }
            Statement::Deallocate(if p.eat(&["all"]) {
                None
            } else {
                Some(p.column_id()?.value)
            })
        }
        "fetch" => utility::fetch(p, false)?,
        "move" => utility::fetch(p, true)?,
        "close" => Statement::Close(if p.eat(&["all"]) {
            None
        } else {
            Some(p.column_id()?.value)
        }),
        "vacuum" => utility::maintenance(p, true)?,
        "analyze" | "analyse" => utility::maintenance(p, false)?,
        "discard" => Statement::Discard(if p.eat(&["all"]) {
            crate::statement::DiscardWhat::All
        } else if p.eat(&["plans"]) {
            crate::statement::DiscardWhat::Plans
        } else if p.eat(&["sequences"]) {
            crate::statement::DiscardWhat::Sequences
        } else if p.eat(&["temp"]) || p.eat(&["temporary"]) {
            crate::statement::DiscardWhat::Temp
        } else {
            return p.unexpected();
        }),
        "undrop" => {
            p.expect_words(&["table"])?;
            Statement::Ddl(SchemaChange::Undrop(p.qualified()?))
        }
        "lock" => utility::lock_table(p)?,
        "listen" => Statement::Listen(p.column_id()?.value),
        "notify" => {
            let channel = p.column_id()?.value;
            let payload = if p.eat_token(&Token::Comma) {
                p.string()?
            } else {
                String::new()
            };
            Statement::Notify(channel, payload)
        }
        "unlisten" => Statement::Unlisten(if p.eat_token(&Token::Mul) {
            None
        } else {
            Some(p.column_id()?.value)
        }),
        "checkpoint" => Statement::Checkpoint,
        "backup" | "schedule" | "restore" | "pause" | "resume" | "cancel" => {
            backup::statement(p, word)?
        }
        _ => {
            p.back();
            return Ok(None);
        }
    }))
}

pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["create"])?;
    if p.eat(&["database"]) {
        return database::create(p);
    }
    if p.eat(&["type"]) {
        return user_type::create(p);
    }
    if p.eat(&["domain"]) {
        return crate::ddl::domain::create(p);
    }
    if role::at_role(p) {
        return role::create(p);
    }
    if p.eat(&["extension"]) {
        return extension::create(p);
    }
    if p.eat(&["collation"]) {
        return crate::ddl::collation::create(p);
    }
    if p.eat(&["policy"]) {
        return policy::create(p);
    }
    if let Some(end) = ReplicationEnd::eat(p) {
        return publication::create(p, end);
    }
    if p.eat(&["materialized", "view"]) {
        return object::create_materialized(p);
    }
    let replace = p.eat(&["or", "replace"]);
    if let Some(keyword) = RoutineKeyword::eat_any(p) {
        return crate::ddl::function::create(p, keyword, replace);
    }
    if p.eat(&["rule"]) {
        return crate::ddl::rule::create(p, replace);
    }
    if p.at(&["trigger"]) || p.at(&["constraint"]) {
        return trigger::create(p, replace);
    }
    let is_scoped = p.eat(&["global"]) || p.eat(&["local"]);
    let temporary = p.eat(&["temporary"]) || p.eat(&["temp"]);
    if is_scoped && !temporary {
        return p.unexpected();
    }
    let unlogged = !temporary && p.eat(&["unlogged"]);
    let unique = p.eat(&["unique"]);
    let word = p.word().unwrap_or("").to_owned();
    let unsupported = match word.as_str() {
        "user" => Some("USER MAPPING"),
        "operator" => Some("CREATE OPERATOR CLASS or FAMILY"),
        "conversion" | "default" => Some("CREATE CONVERSION"),
        "foreign" => Some("CREATE FOREIGN TABLE"),
        "server" => Some("CREATE SERVER"),
        "tablespace" => Some("CREATE TABLESPACE"),
        "text" => Some("CREATE TEXT SEARCH PARSER or TEMPLATE"),
        "access" => Some("CREATE ACCESS METHOD"),
        "language" | "trusted" | "procedural" => Some("CREATE LANGUAGE"),
        "transform" => Some("CREATE TRANSFORM"),
        _ => None,
    };
    if let Some(what) = unsupported {
        return Ok(skip_unsupported(p, what));
    }
    p.advance();
    let statement = match word.as_str() {
        "index" if !temporary && !unlogged => index::create(p, unique),
        _ if unique => {
            p.back();
            p.unexpected()
        }
        "table" => table::create_table(p, unlogged),
        "sequence" => object::create_sequence(p, unlogged),
        "view" => object::create_view(p, replace, false),
        "recursive" if p.eat(&["view"]) => object::create_view(p, replace, true),
        "schema" => object::create_schema(p),
        _ => {
            p.back();
            p.unexpected()
        }
    }?;
    if temporary {
        storage::as_temporary(statement)
    } else {
        Ok(statement)
    }
}

fn drop_statement(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["drop"])?;
    if p.eat(&["database"]) {
        return database::drop(p);
    }
    if role::at_role(p) {
        return role::drop(p);
    }
    if p.eat(&["policy"]) {
        return policy::drop(p);
    }
    if let Some(end) = ReplicationEnd::eat(p) {
        return publication::drop(p, end);
    }
    if let Some(keyword) = RoutineKeyword::eat_any(p) {
        return crate::ddl::function::drop(p, keyword);
    }
    if p.eat(&["rule"]) {
        return crate::ddl::rule::drop(p);
    }
    if p.eat(&["trigger"]) {
        return trigger::drop(p);
    }
    if p.eat(&["owned"]) {
        return role::drop_owned(p);
    }
    if let Some(kind) = object::object_kind(p) {
        return object::drop_objects(p, kind);
    }
    let what = match p.word().unwrap_or("") {
        "user" => "USER MAPPING",
        "foreign" => "DROP FOREIGN TABLE",
        "server" => "DROP SERVER",
        "tablespace" => "DROP TABLESPACE",
        "language" | "operator" | "conversion" | "access" | "text" | "transform" => {
            "DROP of this kind of object"
        }
        _ => return p.unexpected(),
    };
    Ok(skip_unsupported(p, what))
}

fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    p.expect_words(&["alter"])?;
    if p.eat(&["database"]) {
        return database::alter(p);
    }
    if p.eat(&["type"]) {
        return user_type::alter(p);
    }
    if p.eat(&["domain"]) {
        return crate::ddl::domain::alter(p);
    }
    if p.eat(&["extension"]) {
        return extension::alter(p);
    }
    if p.eat(&["collation"]) {
        return crate::ddl::collation::alter(p);
    }
    if role::at_role(p) {
        return role::alter(p);
    }
    if p.eat(&["default", "privileges"]) {
        return grant::default_privileges(p);
    }
    if p.eat(&["policy"]) {
        return policy::alter(p);
    }
    if let Some(end) = ReplicationEnd::eat(p) {
        return publication::alter(p, end);
    }
    if let Some(keyword) = RoutineKeyword::eat_any(p) {
        return crate::ddl::function::alter(p, keyword);
    }
    if p.eat(&["rule"]) {
        return crate::ddl::rule::alter(p);
    }
    if p.eat(&["trigger"]) {
        return trigger::alter(p);
    }
    if p.eat(&["large", "object"]) {
        return grant::alter_large_object(p);
    }
    if p.eat(&["system"]) {
        return role::alter_system(p);
    }
    let what = match p.word().unwrap_or("") {
        "table" => {
            p.advance();
            if p.at(&["all"]) {
                return Ok(skip_unsupported(p, "ALTER TABLE ALL"));
            }
            return table::alter_table(p, ObjectKind::Table);
        }
        "view" => {
            p.advance();
            return table::alter_table(p, ObjectKind::View);
        }
        "index" => {
            p.advance();
            return table::alter_table(p, ObjectKind::Index);
        }
        "sequence" => {
            p.advance();
            return object::alter_sequence(p);
        }
        "schema" => {
            p.advance();
            return alter_schema(p);
        }

        "user" => "USER MAPPING",
        "materialized" => {
            p.expect_words(&["materialized", "view"])?;
            return table::alter_table(p, ObjectKind::MaterializedView);
        }
        "language" | "procedural" => {
            p.eat(&["procedural"]);
            p.expect_words(&["language"])?;
            return extension::alter_language(p);
        }
        "operator" | "conversion" | "foreign" | "server" | "tablespace" | "text" => {
            "ALTER of this kind of object"
        }
        _ => return p.unexpected(),
    };
    Ok(skip_unsupported(p, what))
}

/// The rest of ALTER SCHEMA.
fn alter_schema(p: &mut Parser<'_>) -> Parse<Statement> {
    let name = p.column_id()?;
    if p.eat(&["owner", "to"]) {
        return Ok(Statement::Ddl(SchemaChange::SchemaOwner(
            name,
            role::role_name(p)?,
        )));
    }
    p.expect_words(&["rename", "to"])?;
    let to = p.column_id()?;
    Ok(Statement::Ddl(SchemaChange::RenameSchema { name, to }))
}
