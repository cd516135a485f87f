//! BACKUP, SCHEDULE BACKUP, RESTORE, and the statements that control jobs.
//!
//! The strings in the first three hold keys and passphrases. [`without_secrets`] hides them wherever a statement's
//! text is kept or shown.

use std::borrow::Cow;
use std::fmt;

use sqlparser::tokenizer::Token;

use crate::cursor::{Parse, Parser, text_of};
use crate::lexer::lex_beginning;
use crate::statement::{Name, Statement};
use crate::utility::set_value;

/// The first words of the statements with secrets.
const COMMANDS: [&str; 3] = ["backup", "schedule", "restore"];
/// The second word of the others.
const SUBSCRIPTION: &str = "subscription";
const HIDDEN: &str = "'***'";

/// What a backup or a restore covers. Only a restore gives new names.
#[derive(Debug, Clone)]
pub enum BackupObjects {
    /// All databases, roles and settings.
    Cluster,
    /// Databases, each with its new name.
    Databases(Vec<(String, Option<String>)>),
    /// Tables, each with its new name.
    Tables(Vec<(Name, Option<Name>)>),
}

/// Which of the statements it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupAction {
    /// BACKUP.
    Now,
    /// SCHEDULE BACKUP.
    Schedule,
    /// RESTORE, with the moment after AT.
    Restore(Option<String>),
}

/// BACKUP, SCHEDULE BACKUP or RESTORE.
#[derive(Clone)]
pub struct BackupStatement {
    /// Which of them.
    pub action: BackupAction,
    /// What it covers.
    pub objects: BackupObjects,
    /// The folder or bucket.
    pub url: String,
    /// Names and values of the options after WITH.
    pub options: Vec<(String, Option<String>)>,
}

impl BackupStatement {
    /// The name of the command.
    pub fn command(&self) -> &'static str {
        match self.action {
            BackupAction::Now => "BACKUP",
            BackupAction::Schedule => "SCHEDULE BACKUP",
            BackupAction::Restore(_) => "RESTORE",
        }
    }
}

impl fmt::Debug for BackupStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.command())
    }
}

/// PAUSE, RESUME or CANCEL JOB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    /// PAUSE JOB.
    Pause,
    /// RESUME JOB.
    Resume,
    /// CANCEL JOB.
    Cancel,
}

impl JobAction {
    /// The name of the command.
    pub fn command(self) -> &'static str {
        match self {
            Self::Pause => "PAUSE JOB",
            Self::Resume => "RESUME JOB",
            Self::Cancel => "CANCEL JOB",
        }
    }
}

/// Parses the rest of the statement of this module that begins with `word`.
pub(crate) fn statement(p: &mut Parser<'_>, word: &str) -> Parse<Statement> {
    match word {
        "backup" => backup(p, BackupAction::Now),
        "schedule" => p
            .expect_words(&["backup"])
            .and_then(|()| backup(p, BackupAction::Schedule)),
        "restore" => backup(p, BackupAction::Restore(None)),
        "pause" => control_job(p, JobAction::Pause),
        "resume" => control_job(p, JobAction::Resume),
        _ => control_job(p, JobAction::Cancel),
    }
}

fn control_job(p: &mut Parser<'_>, action: JobAction) -> Parse<Statement> {
    p.expect_words(&["job"])?;
    Ok(Statement::ControlJob(action, p.integer()?))
}

fn backup(p: &mut Parser<'_>, mut action: BackupAction) -> Parse<Statement> {
    let is_restore = matches!(action, BackupAction::Restore(_));
    let objects = if p.eat(&["database"]) {
        let name = |p: &mut Parser<'_>| Ok(p.column_id()?.value);
        BackupObjects::Databases(p.commas(|p| renamed(p, is_restore, name))?)
    } else if p.eat(&["table"]) {
        BackupObjects::Tables(p.commas(|p| renamed(p, is_restore, |p| p.qualified()))?)
    } else {
        BackupObjects::Cluster
    };
    p.expect_words(&[if is_restore { "from" } else { "to" }])?;
    let url = p.string()?;
    if is_restore && p.eat(&["at"]) {
        action = BackupAction::Restore(Some(p.string()?));
    }
    let options = match p.eat(&["with"]) {
        true => p.parens(|p| p.commas(option))?,
        false => Vec::new(),
    };
    Ok(Statement::Backup(Box::new(BackupStatement {
        action,
        objects,
        url,
        options,
    })))
}

fn renamed<T>(
    p: &mut Parser<'_>,
    may_rename: bool,
    name: impl Fn(&mut Parser<'_>) -> Parse<T>,
) -> Parse<(T, Option<T>)> {
    let old = name(p)?;
    let new = (may_rename && p.eat(&["as"])).then(|| name(p));
    Ok((old, new.transpose()?))
}

fn option(p: &mut Parser<'_>) -> Parse<(String, Option<String>)> {
    let name = p.label()?.value;
    if !p.eat_token(&Token::Eq) {
        return Ok((name, None));
    }
    // In any other form a passphrase would not be hidden.
    let value = match name.as_str() {
        "passphrase" => p.string()?,
        _ => set_value(p)?.text().to_owned(),
    };
    Ok((name, Some(value)))
}

fn mentions_command(text: &str) -> bool {
    let starts = [b"backup", b"restor", b"bscrip"];
    let is_command = |word: &[u8]| starts.iter().any(|start| word.eq_ignore_ascii_case(*start));
    let mut words = text.as_bytes().windows(6);
    words.any(|word| matches!(word.first(), Some(b'b' | b'B' | b'r' | b'R')) && is_command(word))
}

/// Whether a string, such as the body of DO, may have a statement with the password of a subscription.
fn holds_connection(string: &str) -> bool {
    let string = string.to_ascii_lowercase();
    let rest = string
        .split_once("subscription")
        .and_then(|(_, rest)| rest.split_once("connection"));
    rest.is_some_and(|(_, rest)| rest.contains("password") || rest.contains("://"))
}

/// A query string, or the beginning of one, without the strings of its statements that may hold secrets.
pub fn without_secrets(text: &str) -> Cow<'_, str> {
    if !mentions_command(text) {
        return Cow::Borrowed(text);
    }
    let (mut shown, mut copied, mut end) = (String::new(), 0, 0);
    // Whether the current statement has secrets, and the number of its tokens so far.
    let (mut has_secrets, mut tokens) = (false, 0);
    for lexed in lex_beginning(text) {
        has_secrets |= match (tokens, text_of(&lexed.token)) {
            (0, Some(word)) => COMMANDS.contains(&word),
            (1, word) => word == Some(SUBSCRIPTION),
            _ => false,
        };
        tokens += 1;
        match &lexed.token.token {
            Token::SemiColon => (has_secrets, tokens) = (false, 0),
            Token::SingleQuotedString(string) if has_secrets || holds_connection(string) => {
                shown.extend(text.get(copied..lexed.start));
                shown.push_str(HIDDEN);
                copied = lexed.end;
            }
            _ => {}
        }
        end = lexed.end;
    }
    // What follows the last token may be a string without its end.
    has_secrets |= text.get(end..).is_some_and(holds_connection);
    let end = if has_secrets { end } else { text.len() };
    shown.extend(text.get(copied..end));
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_strings_of_backups_and_restores_are_hidden() {
        for (text, shown) in [
            ("SELECT 'backup', 'x'", "SELECT 'backup', 'x'"),
            (
                "DO $$BEGIN CREATE SUBSCRIPTION s CONNECTION 'password=p'; END$$",
                "DO '***'",
            ),
            (
                "SELECT 'a'; /* */ Schedule BACKUP TO 's3://b?k=v' WITH (passphrase = E'p\\n'); SELECT 'b'",
                "SELECT 'a'; /* */ Schedule BACKUP TO '***' WITH (passphrase = '***'); SELECT 'b'",
            ),
            (
                "restore from $x$u$x$ with (passphrase = 'cut of",
                "restore from '***' with (passphrase =",
            ),
        ] {
            assert_eq!(without_secrets(text), shown);
        }
    }
}
