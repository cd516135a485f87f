//! The syntax of partitioning and inheritance: PARTITION BY, partition bounds, ONLY, and the actions of ALTER
//! TABLE that link a table to a parent.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;

use super::index::index_key;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{IndexElement, Name};

/// PARTITION BY.
#[derive(Debug, Clone)]
pub struct PartitionBy {
    /// RANGE, LIST or HASH, not yet validated.
    pub strategy: Ident,
    pub keys: Vec<IndexElement>,
}

/// The values of a partition, as written.
#[derive(Debug, Clone)]
pub enum BoundClause {
    /// DEFAULT.
    Default,
    /// FOR VALUES IN.
    List(Vec<Expr>),
    /// FOR VALUES FROM and TO. MINVALUE and MAXVALUE are identifiers.
    Range(Vec<Expr>, Vec<Expr>),
    /// FOR VALUES WITH.
    Hash {
        /// MODULUS.
        modulus: u32,
        /// REMAINDER.
        remainder: u32,
    },
}

/// An action that links a table or index to a parent, or removes that link.
#[derive(Debug, Clone)]
pub enum Relink {
    /// ATTACH PARTITION of a table.
    Attach(Name, BoundClause),
    /// ATTACH PARTITION of an index.
    AttachIndex(Name),
    /// DETACH PARTITION.
    Detach {
        /// The partition.
        name: Name,
        /// CONCURRENTLY.
        concurrently: bool,
    },
    /// DETACH PARTITION ... FINALIZE.
    Finalize(Name),
    /// INHERIT.
    Inherit(Name),
    /// NO INHERIT.
    NoInherit(Name),
    /// OF a type, or NOT OF.
    Of(Option<Name>),
}

/// Parses `ONLY name`, `ONLY (name)`, `name *` or `name`; true for ONLY.
pub(crate) fn table_name(p: &mut Parser<'_>) -> Parse<(Name, bool)> {
    let only = p.eat(&["only"]);
    if only && matches!(p.peek().token, Token::LParen) {
        return Ok((p.parens(Parser::qualified)?, true));
    }
    let name = p.qualified()?;
    let _ = p.eat_token(&Token::Mul);
    Ok((name, only))
}

/// Parses an optional INHERITS clause.
pub(crate) fn inherits(p: &mut Parser<'_>) -> Parse<Vec<Name>> {
    match p.eat(&["inherits"]) {
        true => p.parens(|p| p.commas(Parser::qualified)),
        false => Ok(Vec::new()),
    }
}

/// Parses an optional PARTITION BY clause.
pub(crate) fn partition_by(p: &mut Parser<'_>) -> Parse<Option<PartitionBy>> {
    if !p.eat(&["partition", "by"]) {
        return Ok(None);
    }
    Ok(Some(PartitionBy {
        strategy: p.column_id()?,
        keys: p.parens(|p| p.commas(index_key))?,
    }))
}

/// Parses FOR VALUES or DEFAULT.
pub(crate) fn bound(p: &mut Parser<'_>) -> Parse<BoundClause> {
    if p.eat(&["default"]) {
        return Ok(BoundClause::Default);
    }
    p.expect_words(&["for", "values"])?;
    let list = |p: &mut Parser<'_>| p.parens(|p| p.commas(expr));
    if p.eat(&["in"]) {
        return Ok(BoundClause::List(list(p)?));
    }
    if p.eat(&["with"]) {
        return hash_bound(p);
    }
    p.expect_words(&["from"])?;
    let from = list(p)?;
    p.expect_words(&["to"])?;
    Ok(BoundClause::Range(from, list(p)?))
}

fn hash_bound(p: &mut Parser<'_>) -> Parse<BoundClause> {
    let (mut modulus, mut remainder) = (None, None);
    let mut item = |p: &mut Parser<'_>| {
        let (position, name) = (p.position(), p.label()?.value);
        let Some(number) = p.eat_number().and_then(|text| text.parse::<i32>().ok()) else {
            return p.unexpected();
        };
        let place = match name.as_str() {
            "modulus" => &mut modulus,
            "remainder" => &mut remainder,
            _ => {
                let message = format!("unrecognized hash partition bound specification \"{name}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                    .at(position)
                    .into());
            }
        };
        if place.replace(number.unsigned_abs()).is_some() {
            let message = format!("{name} for hash partition provided more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)
                .at(position)
                .into());
        }
        Ok(())
    };
    p.parens(|p| p.commas(&mut item))?;
    let missing = |name: &str| {
        let message = format!("{name} for hash partition must be specified");
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    };
    Ok(BoundClause::Hash {
        modulus: modulus.ok_or_else(|| missing("modulus"))?,
        remainder: remainder.ok_or_else(|| missing("remainder"))?,
    })
}

/// Parses an action of ALTER TABLE, or of ALTER INDEX if `is_index`; `None` if it is not a `Relink`.
pub(crate) fn relink(p: &mut Parser<'_>, is_index: bool) -> Parse<Option<Relink>> {
    Ok(Some(if p.eat(&["attach", "partition"]) {
        match is_index {
            true => Relink::AttachIndex(p.qualified()?),
            false => Relink::Attach(p.qualified()?, bound(p)?),
        }
    } else if p.eat(&["detach", "partition"]) {
        let name = p.qualified()?;
        match p.eat(&["finalize"]) {
            true => Relink::Finalize(name),
            false => Relink::Detach {
                name,
                concurrently: p.eat(&["concurrently"]),
            },
        }
    } else if p.eat(&["inherit"]) {
        Relink::Inherit(p.qualified()?)
    } else if p.eat(&["no", "inherit"]) {
        Relink::NoInherit(p.qualified()?)
    } else if p.eat(&["of"]) {
        Relink::Of(Some(p.qualified()?))
    } else if p.eat(&["not", "of"]) {
        Relink::Of(None)
    } else {
        return Ok(None);
    }))
}
