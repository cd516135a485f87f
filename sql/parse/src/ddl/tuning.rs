//! Parses the actions of ALTER TABLE that tune PostgreSQL's storage, planner and logical replication.
//! Pontoon records them for `pg_catalog` and dumps; they have no other effect.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use super::storage::parenthesized;
use crate::cursor::{Parse, Parser};
use crate::lexer::char_position;
use crate::statement::StorageOption;

/// An action on a table.
#[derive(Debug, Clone)]
pub enum Tune {
    /// SET UNLOGGED, or SET LOGGED.
    Unlogged(bool),
    /// CLUSTER ON, or SET WITHOUT CLUSTER.
    Cluster(Option<Ident>),
    /// REPLICA IDENTITY: its code in `pg_class.relreplident`, and the index of USING INDEX.
    ReplicaIdentity(char, Option<Ident>),
    /// ALTER COLUMN.
    Column(Ident, TuneColumn),
    /// ALTER COLUMN with the number of an index's key, and its SET STATISTICS.
    Key(usize, TuneColumn),
}

/// An action on a column.
#[derive(Debug, Clone)]
pub enum TuneColumn {
    /// SET STATISTICS.
    Statistics(i64),
    /// SET STORAGE.
    Storage(String),
    /// SET COMPRESSION.
    Compression(String),
    /// SET (...).
    SetOptions(Vec<StorageOption>),
    /// RESET (...).
    ResetOptions(Vec<StorageOption>),
}

pub(crate) fn of_table(p: &mut Parser<'_>) -> Parse<Option<Tune>> {
    Ok(Some(if p.eat(&["set", "logged"]) {
        Tune::Unlogged(false)
    } else if p.eat(&["set", "unlogged"]) {
        Tune::Unlogged(true)
    } else if p.eat(&["set", "without", "cluster"]) {
        Tune::Cluster(None)
    } else if p.eat(&["cluster", "on"]) {
        Tune::Cluster(Some(p.column_id()?))
    } else if p.eat(&["replica", "identity", "using", "index"]) {
        Tune::ReplicaIdentity('i', Some(p.column_id()?))
    } else if p.eat(&["replica", "identity"]) {
        let mut kinds = [("default", 'd'), ("full", 'f'), ("nothing", 'n')].into_iter();
        let Some((_, code)) = kinds.find(|(word, _)| p.eat(&[*word])) else {
            return p.unexpected();
        };
        Tune::ReplicaIdentity(code, None)
    } else {
        return Ok(None);
    }))
}

/// What follows ALTER COLUMN if that is a number.
pub(crate) fn of_key(p: &mut Parser<'_>) -> Parse<Tune> {
    let at = char_position(p.peek().span.start);
    let number = i16::try_from(p.integer()?).ok().filter(|own| *own > 0);
    let number = number.ok_or_else(|| {
        let message = "column number must be in range from 1 to 32767";
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).at(at)
    })?;
    p.expect_words(&["set", "statistics"])?;
    let target = TuneColumn::Statistics(p.integer()?);
    Ok(Tune::Key(number.unsigned_abs().into(), target))
}

pub(crate) fn of_column(p: &mut Parser<'_>) -> Parse<Option<TuneColumn>> {
    let has_list = matches!(p.ahead(1), Token::LParen);
    Ok(Some(if p.eat(&["set", "statistics"]) {
        TuneColumn::Statistics(p.integer()?)
    } else if p.eat(&["set", "storage"]) {
        TuneColumn::Storage(p.label()?.value)
    } else if p.eat(&["set", "compression"]) {
        TuneColumn::Compression(p.label()?.value)
    } else if has_list && p.eat(&["set"]) {
        TuneColumn::SetOptions(parenthesized(p)?)
    } else if has_list && p.eat(&["reset"]) {
        TuneColumn::ResetOptions(parenthesized(p)?)
    } else {
        return Ok(None);
    }))
}
