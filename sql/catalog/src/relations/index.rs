//! The keys of an index, which are columns or expressions, and the predicate of a partial index.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use pontoon_base::keywords::quoted;
use pontoon_types::extension::citext::CITEXT;
use pontoon_types::order::opclass::{IndexMethod, OperatorClass};
use pontoon_types::registry::{EvalContext, Operator, registry};
use pontoon_types::terms::TermKind;
use pontoon_types::{Oid, PgType};
use serde::{Deserialize, Serialize};

use crate::desc::{IndexDesc, TableDesc};
use crate::stored_sql::pretty::{has_own_parentheses, is_wrapped, pretty};
use crate::types::type_scope::shown_sql;

/// [`IndexColumn::column`] of an expression. No table has a column there, so a release without expression
/// indexes refuses to write to the table.
const NO_COLUMN: usize = u32::MAX as usize;

/// A key of an index: a column of the table, or an expression.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IndexColumn {
    /// Position of the column in [`TableDesc::columns`]; out of range for an expression.
    pub column: usize,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST.
    pub nulls_first: bool,
    /// The expression, if the key is one.
    #[serde(default, with = "crate::store::stored_only")]
    pub expression: Option<KeyExpression>,
    /// The operator class; `None` for the default of a b-tree. All b-tree classes of a type order alike, since
    /// indexes keep texts in byte order.
    #[serde(default, with = "crate::store::stored_only")]
    pub class: Option<Oid>,
    /// COLLATE, unless it is that of the column.
    #[serde(default, with = "crate::store::stored_only")]
    pub collation: Option<Oid>,
    /// The locale of its collation, if that is nondeterministic. A b-tree then holds ICU's sort keys in the place of
    /// the texts.
    #[serde(default, with = "crate::store::stored_only")]
    pub equating_locale: Option<String>,
    /// The parameter `siglen` of the operator class. It is only shown.
    #[serde(default, with = "crate::store::stored_only")]
    pub signature_bytes: Option<u16>,
}

/// An expression as a key of an index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyExpression {
    /// Its name in pg_attribute.
    pub name: String,
    /// Its type.
    pub ty: PgType,
    /// The expression.
    pub sql: IndexSql,
    /// SET STATISTICS.
    #[serde(default, with = "crate::store::stored_only")]
    pub statistics_target: Option<i32>,
}

/// An immutable expression over a row: a key, or the predicate of a partial index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IndexSql {
    /// SQL text in canonical form, as the binder prints the bound expression.
    pub text: String,
    /// Positions of the columns that it uses.
    pub columns: Vec<usize>,
}

impl IndexColumn {
    /// An ascending key on the column at a position.
    pub fn at(column: usize) -> Self {
        Self {
            column,
            descending: false,
            nulls_first: false,
            expression: None,
            class: None,
            collation: None,
            equating_locale: None,
            signature_bytes: None,
        }
    }

    /// An ascending key on an expression.
    pub fn of_expression(expression: KeyExpression) -> Self {
        Self {
            expression: Some(expression),
            ..Self::at(NO_COLUMN)
        }
    }

    /// The name and type of the key in an index of `table`.
    pub fn name_and_type<'a>(&'a self, table: &'a TableDesc) -> Option<(&'a str, PgType)> {
        match &self.expression {
            Some(expression) => Some((&expression.name, expression.ty)),
            None => table.columns.get(self.column).map(|c| (&*c.name, c.ty)),
        }
    }

    /// The type of the key in an index of `table`.
    pub fn ty(&self, table: &TableDesc) -> Option<PgType> {
        self.name_and_type(table).map(|(_, ty)| ty)
    }

    /// The type of the values in the entries.
    pub fn stored_ty(&self, table: &TableDesc) -> Option<PgType> {
        let ty = self.ty(table)?;
        match (&self.equating_locale, registry().element_of(ty.oid)) {
            (None, _) => Some(ty),
            (Some(_), None) => Some(PgType::new(CITEXT.oid)),
            (Some(_), Some(_)) => registry().array_of(CITEXT.oid).map(PgType::new),
        }
    }

    /// How this key's values are split into *terms*: the byte strings under which an inverted index lists a
    /// row.
    pub fn term_kind(&self) -> TermKind {
        self.class
            .and_then(OperatorClass::by_oid)
            .map_or(TermKind::Value, TermKind::of)
    }

    /// Its operator class in an index of `table`, unless that is the default.
    pub fn explicit_class(&self, table: &TableDesc) -> Option<&'static OperatorClass> {
        let class = OperatorClass::by_oid(self.class?)?;
        let default = OperatorClass::default_for(class.method, self.ty(table)?.oid);
        default
            .is_none_or(|default| default.oid != class.oid)
            .then_some(class)
    }

    /// The name of its column, or its expression without added parentheses.
    pub fn bare_text(&self, table: &TableDesc, is_pretty: bool, cx: &dyn EvalContext) -> String {
        match &self.expression {
            Some(expression)
                if is_wrapped(&expression.sql.text)
                    && is_pretty
                    && !has_own_parentheses(&expression.sql.text) =>
            {
                format!("({})", expression.sql.shown(true, cx))
            }
            Some(expression) => expression.sql.shown(is_pretty, cx),
            None => self.text(table, is_pretty, cx),
        }
    }

    /// The key as CREATE INDEX has it, without operator class and ordering.
    pub fn text(&self, table: &TableDesc, is_pretty: bool, cx: &dyn EvalContext) -> String {
        let Some(expression) = &self.expression else {
            let column = table.columns.get(self.column);
            return column.map_or_else(String::new, |c| quoted(&c.name).into_owned());
        };
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '"');
        let stored = &expression.sql.text;
        let arguments = stored.trim_start_matches(is_name);
        let text = expression.sql.shown(is_pretty, cx);
        match arguments.len() < stored.len() && is_wrapped(arguments) || has_own_parentheses(stored)
        {
            true => text,
            false => format!("({text})"),
        }
    }
}

impl IndexSql {
    /// The text with the current names of types; `is_pretty` omits redundant parentheses.
    pub fn shown(&self, is_pretty: bool, cx: &dyn EvalContext) -> String {
        let text = shown_sql(&self.text, cx);
        if is_pretty { pretty(&text) } else { text }
    }
}

impl IndexDesc {
    /// Whether it has an entry for each term of a row, instead of one for the row.
    pub fn is_inverted(&self) -> bool {
        self.method != IndexMethod::Btree
    }

    /// Whether it backs an exclusion constraint.
    pub fn is_exclusion(&self) -> bool {
        !self.exclusion.is_empty()
    }

    /// Whether it is a b-tree over columns with an entry for every row.
    pub fn is_simple(&self) -> bool {
        !self.is_inverted() && !self.is_partial_or_has_expressions()
    }

    /// The operator of each key of an exclusion constraint.
    pub fn exclusion_operators(&self) -> impl Iterator<Item = &'static Operator> {
        self.exclusion
            .iter()
            .map_while(|oid| registry().operator(*oid))
    }

    /// Whether it is partial or has a computed key: an expression, or ICU's sort key of a column.
    pub fn is_partial_or_has_expressions(&self) -> bool {
        self.all_sql().next().is_some() || self.has_equated_keys()
    }

    /// Whether a key has a nondeterministic collation.
    pub fn has_equated_keys(&self) -> bool {
        self.columns.iter().any(|key| key.equating_locale.is_some())
    }

    /// Its key expressions, then its predicate.
    pub fn all_sql(&self) -> impl Iterator<Item = &IndexSql> {
        let keys = self.columns.iter().flat_map(|key| &key.expression);
        keys.map(|key| &key.sql).chain(&self.predicate)
    }

    /// Whether the column at `position` determines a row's entry, or whether the row has one.
    pub fn depends_on(&self, position: usize) -> bool {
        self.columns.iter().any(|key| key.column == position)
            || self.all_sql().any(|sql| sql.columns.contains(&position))
    }
}

/// Caches what the binder derives from a descriptor or snapshot, such as the bound expressions of an index;
/// only the binder knows the value's type. A copy is empty, because descriptors and snapshots are copied in
/// order to be changed.
#[derive(Default)]
pub struct BoundCache(pub OnceLock<Arc<dyn Any + Send + Sync>>);

impl Clone for BoundCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for BoundCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for BoundCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BoundCache")
    }
}
