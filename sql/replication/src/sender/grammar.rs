//! Parses the commands of a replication connection. Any other text is SQL.

use std::collections::VecDeque;

use pontoon_base::error::{SqlError, SqlState};

use crate::lsn::Lsn;
use crate::plugins::PluginOption;

const COMMANDS: [&str; 8] = [
    "IDENTIFY_SYSTEM",
    "CREATE_REPLICATION_SLOT",
    "DROP_REPLICATION_SLOT",
    "START_REPLICATION",
    "READ_REPLICATION_SLOT",
    "ALTER_REPLICATION_SLOT",
    "TIMELINE_HISTORY",
    "BASE_BACKUP",
];

/// What becomes of the snapshot of a new slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SnapshotAction {
    Export,
    Use,
    Nothing,
}

#[derive(PartialEq, Debug)]
pub(super) enum Command {
    IdentifySystem,
    CreateSlot {
        name: String,
        is_temporary: bool,
        plugin: String,
        snapshot: SnapshotAction,
    },
    DropSlot {
        name: String,
        waits: bool,
    },
    Start {
        slot: String,
        position: Lsn,
        options: Vec<PluginOption>,
    },
}

#[derive(PartialEq, Debug)]
enum Token {
    /// Keywords are in upper case; a name is folded to lower case.
    Word(String),
    Quoted(String),
    Text(String),
    Sign(char),
}

fn syntax_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into())
}

fn is_in_word(own: char) -> bool {
    own.is_alphanumeric() || matches!(own, '_' | '$' | '/') || !own.is_ascii()
}

fn tokens(text: &str) -> Result<VecDeque<Token>, SqlError> {
    let (mut tokens, mut rest) = (VecDeque::new(), text.chars().peekable());
    while let Some(first) = rest.next() {
        tokens.push_back(match first {
            _ if first.is_ascii_whitespace() => continue,
            '\'' | '"' => {
                let mut inner = String::new();
                loop {
                    let own = rest
                        .next()
                        .ok_or_else(|| syntax_error("unterminated quoted string"))?;
                    if own == first && rest.next_if_eq(&first).is_none() {
                        break;
                    }
                    inner.push(own);
                }
                if first == '"' {
                    Token::Quoted(inner)
                } else {
                    Token::Text(inner)
                }
            }
            _ if is_in_word(first) => {
                let others = std::iter::from_fn(|| rest.next_if(|own| is_in_word(*own)));
                Token::Word([first].into_iter().chain(others).collect())
            }
            _ => Token::Sign(first),
        });
    }
    Ok(tokens)
}

struct Parser(VecDeque<Token>);

impl Parser {
    fn eat(&mut self, keyword: &str) -> bool {
        self.0
            .pop_front_if(|next| matches!(next, Token::Word(word) if word == keyword))
            .is_some()
    }

    fn eat_sign(&mut self, sign: char) -> bool {
        self.0
            .pop_front_if(|next| *next == Token::Sign(sign))
            .is_some()
    }

    fn name(&mut self) -> Result<String, SqlError> {
        match self.0.pop_front() {
            Some(Token::Word(word)) => Ok(word.to_ascii_lowercase()),
            Some(Token::Quoted(name)) => Ok(name),
            _ => Err(syntax_error("syntax error")),
        }
    }

    /// An optional list in parentheses.
    fn options(&mut self) -> Result<Vec<PluginOption>, SqlError> {
        let (mut options, mut has_more) = (Vec::new(), self.eat_sign('('));
        while has_more {
            let name = self.name()?;
            let value = match self.0.pop_front_if(|next| !matches!(next, Token::Sign(_))) {
                Some(Token::Word(word)) => Some(word.to_ascii_lowercase()),
                Some(Token::Quoted(text) | Token::Text(text)) => Some(text),
                _ => None,
            };
            options.push((name, value));
            has_more = self.eat_sign(',');
            if !has_more && !self.eat_sign(')') {
                return Err(syntax_error("syntax error"));
            }
        }
        Ok(options)
    }

    fn expect_logical(&mut self) -> Result<(), SqlError> {
        match self.eat("LOGICAL") {
            true => Ok(()),
            false if self.0.is_empty() => Err(syntax_error("syntax error")),
            false => Err(physical()),
        }
    }

    fn create_slot(&mut self) -> Result<Command, SqlError> {
        let (name, is_temporary) = (self.name()?, self.eat("TEMPORARY"));
        self.expect_logical()?;
        let (plugin, mut options) = (self.name()?, self.options()?);
        let earlier_forms = [
            ("EXPORT_SNAPSHOT", "snapshot", "export"),
            ("NOEXPORT_SNAPSHOT", "snapshot", "nothing"),
            ("USE_SNAPSHOT", "snapshot", "use"),
            ("TWO_PHASE", "two_phase", "true"),
        ];
        while let Some((_, name, value)) =
            earlier_forms.into_iter().find(|(word, ..)| self.eat(word))
        {
            options.push((name.to_owned(), Some(value.to_owned())));
        }
        let mut snapshot = None;
        for (name, value) in &options {
            match (name.as_str(), value.as_deref().unwrap_or("true")) {
                ("snapshot", _) if snapshot.is_some() => {
                    return Err(syntax_error("conflicting or redundant options"));
                }
                ("snapshot", "export") => snapshot = Some(SnapshotAction::Export),
                ("snapshot", "use") => snapshot = Some(SnapshotAction::Use),
                ("snapshot", "nothing") => snapshot = Some(SnapshotAction::Nothing),
                // No transaction is ever prepared, and every slot survives a failover.
                ("two_phase" | "failover", _) => {}
                (_, value) => {
                    let message = format!(
                        "unrecognized value for CREATE_REPLICATION_SLOT option \"{name}\": \"{value}\""
                    );
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
            }
        }
        let snapshot = snapshot.unwrap_or(SnapshotAction::Export);
        Ok(Command::CreateSlot {
            name,
            is_temporary,
            plugin,
            snapshot,
        })
    }

    fn start(&mut self) -> Result<Command, SqlError> {
        let slot = self
            .eat("SLOT")
            .then(|| self.name())
            .ok_or_else(physical)??;
        self.expect_logical()?;
        let position = self
            .name()?
            .parse()
            .map_err(|_| syntax_error("syntax error"))?;
        Ok(Command::Start {
            slot,
            position,
            options: self.options()?,
        })
    }
}

pub(super) fn physical() -> SqlError {
    SqlError::unsupported("physical replication").with_hint(
        "Use logical replication, with replication=database. Raft keeps the replicas of a cluster.",
    )
}

/// The command that a text is; `None` if it begins as none.
pub(super) fn parse(text: &str) -> Option<Result<Command, SqlError>> {
    let first = text.trim_start().split(|own| !is_in_word(own)).next()?;
    COMMANDS.contains(&first).then(|| {
        let mut parser = Parser(tokens(text)?);
        parser.eat(first);
        let command = match first {
            "IDENTIFY_SYSTEM" => Command::IdentifySystem,
            "CREATE_REPLICATION_SLOT" => parser.create_slot()?,
            "DROP_REPLICATION_SLOT" => Command::DropSlot {
                name: parser.name()?,
                waits: parser.eat("WAIT"),
            },
            "START_REPLICATION" => parser.start()?,
            "ALTER_REPLICATION_SLOT" => {
                return Err(SqlError::unsupported("ALTER_REPLICATION_SLOT"));
            }
            _ => return Err(physical()),
        };
        parser.eat_sign(';');
        parser
            .0
            .is_empty()
            .then_some(command)
            .ok_or_else(|| syntax_error("syntax error"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_have_quoted_names_and_optional_values() {
        let text = r#"START_REPLICATION SLOT "s" LOGICAL 0/1A ("a-b" 'it''s', Flag);"#;
        let options = vec![("a-b".into(), Some("it's".into())), ("flag".into(), None)];
        let (slot, position) = ("s".into(), Lsn(26));
        assert_eq!(
            parse(text).unwrap().unwrap(),
            Command::Start {
                slot,
                position,
                options
            }
        );
    }

    #[test]
    fn every_cut_of_a_command_is_sql_an_error_or_a_command() {
        let text = r#"CREATE_REPLICATION_SLOT "é" TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use')"#;
        let cuts = text.char_indices().filter_map(|(at, _)| parse(&text[..at]));
        let states = std::collections::BTreeSet::from_iter(
            cuts.filter_map(Result::err).map(|own| own.state.0),
        );
        assert_eq!(Vec::from_iter(states), [*b"0A000", *b"42601"]);
        assert!(parse("SELECT 1").is_none());
    }
}
