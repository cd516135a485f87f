//! The AST and the grammar of CREATE, ALTER and DROP POLICY.

use pontoon_base::error::{SqlError, SqlState};
use serde::{Deserialize, Serialize};
use sqlparser::ast::Expr;

use super::access::RoleName;
use super::role::role_name;
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;
use crate::statement::{Name, SchemaChange, Statement};
use crate::syntax::clauses::Tree;

/// The commands that a policy applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    /// FOR ALL.
    All,
    /// FOR SELECT.
    Select,
    /// FOR INSERT.
    Insert,
    /// FOR UPDATE.
    Update,
    /// FOR DELETE.
    Delete,
}

impl PolicyCommand {
    const ALL: [Self; 5] = [
        Self::All,
        Self::Select,
        Self::Insert,
        Self::Update,
        Self::Delete,
    ];

    /// Its keyword, and its code in `pg_policy.polcmd`.
    pub fn keyword_and_code(self) -> (&'static str, &'static str) {
        match self {
            Self::All => ("all", "*"),
            Self::Select => ("select", "r"),
            Self::Insert => ("insert", "a"),
            Self::Update => ("update", "w"),
            Self::Delete => ("delete", "d"),
        }
    }
}

/// The condition of USING or WITH CHECK.
#[derive(Clone, Debug)]
pub struct PolicyCondition {
    /// Its AST.
    pub expr: Tree<Expr>,
    /// Its source text.
    pub text: String,
}

/// The clauses that CREATE POLICY and ALTER POLICY share; `None` for one that is left out.
#[derive(Clone, Debug)]
pub struct PolicyClauses {
    /// TO.
    pub roles: Option<Vec<RoleName>>,
    /// USING.
    pub using: Option<PolicyCondition>,
    /// WITH CHECK.
    pub check: Option<PolicyCondition>,
}

/// What a statement does with a policy.
#[derive(Clone, Debug)]
pub enum PolicyAction {
    /// CREATE POLICY.
    Create {
        /// Not AS RESTRICTIVE.
        is_permissive: bool,
        /// FOR.
        command: PolicyCommand,
        /// The rest.
        clauses: PolicyClauses,
    },
    /// ALTER POLICY.
    Alter(PolicyClauses),
    /// ALTER POLICY ... RENAME TO.
    Rename(String),
    /// DROP POLICY.
    Drop {
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// A statement about a policy.
#[derive(Clone, Debug)]
pub struct PolicyChange {
    /// The name of the policy.
    pub name: String,
    /// Its table.
    pub table: Name,
    /// The action.
    pub action: PolicyAction,
}

impl PolicyChange {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            PolicyAction::Create { .. } => "CREATE POLICY",
            PolicyAction::Alter(_) | PolicyAction::Rename(_) => "ALTER POLICY",
            PolicyAction::Drop { .. } => "DROP POLICY",
        }
    }
}

/// An action of ALTER TABLE ... ROW LEVEL SECURITY.
#[derive(Clone, Copy, Debug)]
pub enum RowSecurityAction {
    /// ENABLE, or DISABLE.
    Enable(bool),
    /// FORCE, or NO FORCE.
    Force(bool),
}

pub(crate) fn row_security_action(p: &mut Parser<'_>) -> Option<RowSecurityAction> {
    let forms: [(&[&str], _); 4] = [
        (&["enable"], RowSecurityAction::Enable(true)),
        (&["disable"], RowSecurityAction::Enable(false)),
        (&["force"], RowSecurityAction::Force(true)),
        (&["no", "force"], RowSecurityAction::Force(false)),
    ];
    let mut forms = forms.into_iter();
    let found =
        forms.find(|(words, _)| p.eat(&[words, &["row", "level", "security"][..]].concat()));
    found.map(|(_, action)| action)
}

/// Parses `name ON table`, and then the action.
fn change(
    p: &mut Parser<'_>,
    action: impl FnOnce(&mut Parser<'_>) -> Parse<PolicyAction>,
) -> Parse<Statement> {
    let name = p.column_id()?.value;
    p.expect_words(&["on"])?;
    let (table, action) = (p.qualified()?, action(p)?);
    let change = PolicyChange {
        name,
        table,
        action,
    };
    Ok(Statement::Ddl(SchemaChange::Policy(Box::new(change))))
}

/// Parses a condition in parentheses.
pub(crate) fn condition(p: &mut Parser<'_>) -> Parse<PolicyCondition> {
    p.parens(|p| {
        let start = p.index();
        let expr = expr(p).map(|root| p.tree(Box::new(root)))?;
        let text = p.definition_since(start);
        Ok(PolicyCondition { expr, text })
    })
}

fn clauses(p: &mut Parser<'_>) -> Parse<PolicyClauses> {
    Ok(PolicyClauses {
        roles: p.eat(&["to"]).then(|| p.commas(role_name)).transpose()?,
        using: p.eat(&["using"]).then(|| condition(p)).transpose()?,
        check: p
            .eat(&["with", "check"])
            .then(|| condition(p))
            .transpose()?,
    })
}

/// Parses the word after AS.
fn is_permissive(p: &mut Parser<'_>) -> Parse<bool> {
    let position = p.position();
    match p.column_id()?.value.as_str() {
        "permissive" => Ok(true),
        "restrictive" => Ok(false),
        other => {
            let message = format!("unrecognized row security option \"{other}\"");
            let error = SqlError::new(SqlState::SYNTAX_ERROR, message)
                .with_hint("Only PERMISSIVE or RESTRICTIVE policies are supported currently.");
            Err(error.at(position).into())
        }
    }
}

/// Parses what follows CREATE POLICY.
pub(crate) fn create(p: &mut Parser<'_>) -> Parse<Statement> {
    change(p, |p| {
        let is_permissive = !p.eat(&["as"]) || is_permissive(p)?;
        let mut command = PolicyCommand::All;
        if p.eat(&["for"]) {
            let mut all = PolicyCommand::ALL.into_iter();
            match all.find(|command| p.eat(&[command.keyword_and_code().0])) {
                Some(named) => command = named,
                None => return p.unexpected(),
            }
        }
        let clauses = clauses(p)?;
        Ok(PolicyAction::Create {
            is_permissive,
            command,
            clauses,
        })
    })
}

/// Parses what follows ALTER POLICY.
pub(crate) fn alter(p: &mut Parser<'_>) -> Parse<Statement> {
    change(p, |p| match p.eat(&["rename", "to"]) {
        true => Ok(PolicyAction::Rename(p.column_id()?.value)),
        false => clauses(p).map(PolicyAction::Alter),
    })
}

/// Parses what follows DROP POLICY.
pub(crate) fn drop(p: &mut Parser<'_>) -> Parse<Statement> {
    let if_exists = p.eat(&["if", "exists"]);
    change(p, |p| {
        // Nothing depends on a policy.
        let _ = p.eat(&["cascade"]) || p.eat(&["restrict"]);
        Ok(PolicyAction::Drop { if_exists })
    })
}
