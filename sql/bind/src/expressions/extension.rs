//! Finds functions and operators by name, among the built-in ones and those of installed extensions.
//!
//! Invariant: SQL stored in the catalog does not use the search path for extensions, so installing an
//! extension does not change what that SQL means. It qualifies the *members* of an extension (types, functions,
//! operators) by the pseudo-schema `pg_extension_<oid>` ([`pontoon_types::defined::catalog_text::extension_schema`]).

use std::borrow::Cow;

use pontoon_base::error::SqlError;
use pontoon_catalog::types::function::stored_schema;
use pontoon_parse::lexer::{char_position, lex};
use pontoon_types::defined::catalog_text;
use pontoon_types::registry::{Function, Meaning, Operator, registry};
use pontoon_types::{FunctionDesc, Oid, UserTypes};
use sqlparser::tokenizer::Token;

use crate::context::Binder;
use crate::definitions::view_text::TextEdits;

/// A place where a statement uses a type, function or operator of an extension, or a user-defined operator.
pub(crate) struct MemberUse {
    /// The extension, or the user-defined operator itself.
    pub(crate) extension: Oid,
    name: Cow<'static, str>,
    /// Where the possibly qualified name starts in the statement; 0 in SQL from the catalog. An implicit
    /// operator, as in `IN`, has no written name, so this points at another token.
    position: usize,
}

impl MemberUse {
    pub(crate) fn of_operator(operator: &FunctionDesc, position: usize) -> Self {
        Self {
            extension: operator.oid,
            name: operator.name.clone().into(),
            position,
        }
    }
}

/// Splits `schema.name`.
pub(crate) fn split(name: &str) -> (Option<&str>, &str) {
    name.rsplit_once('.')
        .map_or((None, name), |(schema, name)| (Some(schema), name))
}

impl Binder<'_> {
    /// Whether a name qualified by `schema`, or unqualified if that is `None`, can mean `member`.
    fn finds_member(&self, member: Oid, schema: Option<&str>) -> bool {
        (schema.is_some() || !self.text.is_stored()) && self.finds_built_in(member, schema)
    }

    /// Fails unless the role has USAGE on the schema of a possibly qualified name.
    pub(crate) fn check_schema_of(&self, name: &str) -> Result<(), SqlError> {
        split(name)
            .0
            .map_or(Ok(()), |schema| self.check_qualifier(schema))
    }

    /// The functions that a possibly qualified name can mean.
    pub(crate) fn functions_named(&self, name: &str) -> Cow<'static, [&'static Function]> {
        let mut found = Cow::from(registry().functions_named(name));
        // Only the binder may call it, since it tells which keys a table has.
        if found
            .iter()
            .any(|function| function.meaning() == Meaning::Xmin)
        {
            return Cow::default();
        }
        if !self.cx.catalog.extensions.is_empty() {
            let (schema, name) = split(name);
            for member in registry().extension_functions_named(name) {
                let is_hidden = found.iter().any(|earlier| earlier.args == member.args);
                if !is_hidden && self.finds_member(member.oid, schema) {
                    found.to_mut().push(member);
                }
            }
        }
        found
    }

    /// The operators that a possibly qualified name can mean. An operand of an extension's type makes that
    /// extension's operators visible, since `IN`, `CASE` and `USING` have no place for a qualifier.
    pub(crate) fn operators_named(
        &self,
        name: &str,
        operands: [Oid; 2],
    ) -> Cow<'static, [&'static Operator]> {
        let mut found = Cow::from(registry().operators_named(name));
        if !self.cx.catalog.extensions.is_empty() {
            let (schema, name) = split(name);
            for member in registry().extension_operators_named(name) {
                let has_own_type = operands
                    .iter()
                    .any(|ty| ty.extension() == member.oid.extension());
                if schema.is_none() && has_own_type || self.finds_member(member.oid, schema) {
                    found.to_mut().push(member);
                }
            }
        }
        found
    }

    /// Records the use of a type, function or operator, if it belongs to an extension.
    pub(crate) fn note_member(&self, member: Oid, name: &'static str, position: usize) {
        if let Some(extension) = member.extension() {
            // Positions in stored SQL do not refer to the statement's text.
            let position = if self.text.is_stored() { 0 } else { position };
            self.uses.add_member(MemberUse {
                extension,
                name: name.into(),
                position,
            });
        }
    }

    /// Runs `bind` for SQL from the catalog.
    pub fn in_stored_sql<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        self.without_inlining(|binder| binder.in_stored_query(None, bind))
    }
}

impl TextEdits {
    /// Qualifies the members of extensions in the query `sql`. Returns whether that changes the precedence of
    /// an operator, as `OPERATOR(schema.%)` does.
    pub(crate) fn qualify_members(
        &mut self,
        sql: &str,
        uses: &[MemberUse],
    ) -> Result<bool, SqlError> {
        let (lexed, mut changes_precedence) = (lex(sql)?, false);
        for MemberUse {
            extension,
            name,
            position,
        } in uses
        {
            let Ok(first) =
                lexed.binary_search_by_key(position, |each| char_position(each.token.span.start))
            else {
                continue;
            };
            let ahead = || lexed.iter().skip(first).take(6).map(|each| &each.token);
            let schema = extension
                .extension()
                .map_or_else(|| stored_schema(*extension), catalog_text::extension_schema);
            let qualified = format!("{schema}.{name}");
            let operator = format!("OPERATOR({qualified})");
            let (last, text) = match Vec::from_iter(ahead().map(|each| &each.token))[..] {
                [_, Token::Period, Token::Word(word), ..] if word.value == *name => (2, qualified),
                [Token::Word(word), ..] if word.value == *name => (0, qualified),
                [_, Token::LParen, _, Token::Period, token, _] if token.to_string() == *name => {
                    (5, operator)
                }
                [_, Token::LParen, token, Token::RParen, ..] if token.to_string() == *name => {
                    (3, operator)
                }
                [token, ..] if token.to_string() == *name => {
                    changes_precedence |= !matches!(token, Token::CustomBinaryOperator(_));
                    (0, operator)
                }
                _ => continue,
            };
            let end = ahead()
                .nth(last)
                .map_or(0, |each| char_position(each.span.end));
            self.replace(*position, end, text);
        }
        Ok(changes_precedence)
    }
}
