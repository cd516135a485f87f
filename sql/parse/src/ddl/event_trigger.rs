//! CREATE and ALTER EVENT TRIGGER, and the commands that fire one.

use pontoon_base::error::{SqlError, SqlState};

use super::function::{
    FunctionChange, FunctionSignature, RoutineKeyword, function_name, signature,
};
use super::trigger::TriggerMode;
use crate::cursor::{Parse, Parser};
use crate::statement::{Name, Statement};

/// The kinds of objects whose CREATE, ALTER and DROP fire event triggers in PostgreSQL.
const OBJECT_KINDS: &str = "ACCESS METHOD,AGGREGATE,CAST,COLLATION,CONSTRAINT,CONVERSION,DEFAULT PRIVILEGES,DOMAIN,\
    EXTENSION,FOREIGN DATA WRAPPER,FOREIGN TABLE,FUNCTION,INDEX,LANGUAGE,LARGE OBJECT,MATERIALIZED VIEW,OPERATOR,\
    OPERATOR CLASS,OPERATOR FAMILY,OWNED,POLICY,PROCEDURE,PUBLICATION,ROUTINE,RULE,SCHEMA,SEQUENCE,SERVER,STATISTICS,\
    SUBSCRIPTION,TABLE,TABLE AS,TEXT SEARCH CONFIGURATION,TEXT SEARCH DICTIONARY,TEXT SEARCH PARSER,\
    TEXT SEARCH TEMPLATE,TRANSFORM,TRIGGER,TYPE,USER MAPPING,VIEW";
/// Those whose commands do not.
const SHARED_KINDS: [&str; 5] = ["DATABASE", "EVENT TRIGGER", "ROLE", "SYSTEM", "TABLESPACE"];
const OTHER_TAGS: [&str; 8] = [
    "COMMENT",
    "GRANT",
    "IMPORT FOREIGN SCHEMA",
    "REFRESH MATERIALIZED VIEW",
    "REVOKE",
    "SECURITY LABEL",
    "SELECT INTO",
    "UNDROP TABLE",
];

#[derive(Debug, Clone)]
pub struct CreateEventTrigger {
    pub signature: FunctionSignature,
    pub event: String,
    /// WHEN TAG IN, in capitals.
    pub tags: Vec<String>,
    pub function: Name,
}

/// What the tag of a CREATE, ALTER or DROP names.
pub fn kind_in_tag(tag: &str) -> Option<&str> {
    let (verb, kind) = tag.split_once(' ')?;
    matches!(verb, "CREATE" | "ALTER" | "DROP").then_some(kind)
}

/// Whether the commands with this tag fire event triggers.
pub fn fires_events(tag: &str) -> bool {
    OTHER_TAGS.contains(&tag)
        || kind_in_tag(tag).is_some_and(|kind| OBJECT_KINDS.split(',').any(|own| own == kind))
}

fn syntax(message: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

fn checked_tag(written: &str) -> Result<String, SqlError> {
    let tag = written.to_ascii_uppercase();
    if fires_events(&tag) {
        return Ok(tag);
    }
    let is_known = kind_in_tag(&tag).is_some_and(|kind| SHARED_KINDS.contains(&kind))
        || matches!(
            &*tag,
            "CLUSTER" | "REINDEX" | "TRUNCATE TABLE" | "INSERT" | "UPDATE" | "DELETE" | "SELECT"
        );
    Err(match is_known {
        true => SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("event triggers are not supported for {written}"),
        ),
        false => syntax(format!(
            "filter value \"{written}\" not recognized for filter variable \"tag\""
        )),
    })
}

fn filters(p: &mut Parser<'_>) -> Parse<Vec<String>> {
    let mut tags = Vec::new();
    loop {
        let variable = p.column_id()?.value;
        p.expect_words(&["in"])?;
        let values = p.parens(|p| p.commas(Parser::string))?;
        if variable != "tag" {
            return Err(syntax(format!("unrecognized filter variable \"{variable}\"")).into());
        } else if !tags.is_empty() {
            return Err(
                syntax("filter variable \"tag\" specified more than once".to_owned()).into(),
            );
        }
        tags = values
            .iter()
            .map(|own| checked_tag(own))
            .collect::<Result<_, _>>()?;
        if !p.eat(&["and"]) {
            return Ok(tags);
        }
    }
}

/// The rest of CREATE EVENT TRIGGER.
pub(super) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    let signature = signature(p, RoutineKeyword::EventTrigger)?;
    p.expect_words(&["on"])?;
    let event = p.label()?.value;
    let tags = p.eat(&["when"]).then(|| filters(p)).transpose()?;
    p.expect_words(&["execute"])?;
    if !p.eat(&["procedure"]) {
        p.expect_words(&["function"])?;
    }
    let function = function_name(p)?;
    p.parens(|_| Ok(()))?;
    Ok(FunctionChange::CreateEventTrigger(CreateEventTrigger {
        signature,
        event,
        tags: tags.unwrap_or_default(),
        function,
    })
    .into_statement())
}

/// ENABLE or DISABLE of ALTER EVENT TRIGGER.
pub(super) fn alter(p: &mut Parser<'_>, signature: FunctionSignature) -> Parse<Statement> {
    match TriggerMode::eat(p, &[]) {
        Some(mode) => Ok(FunctionChange::SetMode(signature, mode).into_statement()),
        None => p.unexpected(),
    }
}
