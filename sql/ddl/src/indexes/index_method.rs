//! Resolves the access method of a new index, the operator classes of its keys, and the operators of an
//! exclusion constraint.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::BindContext;
use pontoon_bind::definitions::index::equating_locale;
use pontoon_bind::expressions::equated::not_for_nondeterministic;
use pontoon_catalog::desc::{IndexColumn, IndexDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_engine::node::virtual_table;
use pontoon_parse::statement::{IndexDefinition, Name, StorageOption};
use pontoon_types::order::opclass::{IndexMethod, OperatorClass};
use pontoon_types::terms::TermKind;
use pontoon_types::{Oid, PgType, UserTypes, format_type};
use sqlparser::ast::Expr;

use crate::execute::Ddl;
use crate::tables::options;

/// Maximum number of keys of a GIN or GiST index (both are inverted indexes here), as in PostgreSQL.
const INVERTED_KEYS_MAX: usize = 32;

/// The only parameter of an operator class, `siglen`. It sizes signatures, which an inverted index does not have.
pub(crate) fn signature_bytes(
    method: IndexMethod,
    key: &IndexColumn,
    options: &[StorageOption],
) -> Result<Option<u16>, SqlError> {
    let invalid = |message| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let has_signatures = method == IndexMethod::Gist && key.term_kind() != TermKind::Value;
    let mut bytes = None;
    for StorageOption { name, value } in options {
        if name != "siglen" || !has_signatures {
            return Err(invalid(format!("unrecognized parameter \"{name}\"")));
        }
        let value = value.as_deref().unwrap_or("true");
        let parsed = value.parse().ok().filter(|own| (1..=2_024).contains(own));
        bytes = Some(parsed.ok_or_else(|| {
            invalid(format!("value {value} out of bounds for option \"siglen\""))
        })?);
    }
    Ok(bytes)
}

/// The access method of a new index; a b-tree replaces `hash` and `brin`, and a b-tree or `gist` replaces `spgist`.
/// Refuses the features that the named method lacks.
pub(crate) fn method_of(
    table: &TableDesc,
    index: &IndexDefinition,
) -> Result<IndexMethod, SqlError> {
    let name = index.method.as_deref().unwrap_or("btree");
    let method = match name {
        "btree" | "hash" | "brin" => IndexMethod::Btree,
        "gin" => IndexMethod::Gin,
        "spgist" if is_on_text(table, index) => IndexMethod::Btree,
        "gist" | "spgist" => IndexMethod::Gist,
        _ => {
            let message = format!("access method \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
    };
    let keys = &index.columns;
    let lacking = [
        (index.unique, "unique indexes"),
        (
            !matches!(name, "gist" | "spgist") && !index.include.is_empty(),
            "included columns",
        ),
        (
            matches!(name, "hash" | "spgist") && keys.len() > 1,
            "multicolumn indexes",
        ),
        (
            matches!(name, "gin" | "brin") && !index.exclusion.is_empty(),
            "exclusion constraints",
        ),
        (keys.iter().any(|key| key.descending), "ASC/DESC options"),
        (
            keys.iter().any(|key| key.nulls_first.is_some()),
            "NULLS FIRST/LAST options",
        ),
    ];
    if let Some((_, what)) = lacking
        .iter()
        .find(|(is_used, _)| *is_used && name != "btree")
    {
        let message = format!("access method \"{name}\" does not support {what}");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if method != IndexMethod::Btree && keys.len() > INVERTED_KEYS_MAX {
        let message = format!("cannot use more than {INVERTED_KEYS_MAX} columns in an index");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    if matches!(name, "brin" | "spgist") && keys.iter().any(|key| key.class.is_some()) {
        return Err(SqlError::unsupported(
            "an operator class of a brin or spgist index",
        ));
    }
    options::check_index(name, &index.options)?;
    Ok(method)
}

/// Whether the first key of an index is a column of a text type.
fn is_on_text(table: &TableDesc, index: &IndexDefinition) -> bool {
    let Some(Expr::Identifier(name)) = index.columns.first().map(|key| &key.expr) else {
        return false;
    };
    table.live_columns().any(|(_, column)| {
        column.name == name.value && matches!(column.ty.oid, Oid::TEXT | Oid::VARCHAR)
    })
}

impl Ddl {
    pub(crate) fn class_named(
        &self,
        method: IndexMethod,
        name: &Name,
    ) -> Result<&'static OperatorClass, SqlError> {
        let (schema, bare) = names::split(self.catalog(), name)?;
        let mut classes = OperatorClass::all()
            .iter()
            .filter(|class| class.method == method && class.name == bare);
        classes
            .find(|class| self.finds_built_in(class.oid, schema.as_deref()))
            .ok_or_else(|| {
                let (name, method) = (names::parts(name).join("."), method.name());
                let message = format!(
                    "operator class \"{name}\" does not exist for access method \"{method}\""
                );
                SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            })
    }

    /// The operator class to store for a key of type `ty`: the `named` one, or else the default. `None` stands
    /// for the default of a b-tree. Fails if the type has no fitting class.
    pub(crate) fn key_class(
        &self,
        method: IndexMethod,
        ty: Oid,
        named: Option<&'static OperatorClass>,
    ) -> Result<Option<Oid>, SqlError> {
        let is_installed =
            |class: &&OperatorClass| self.catalog().schema_of_built_in(class.oid).is_some();
        let default = OperatorClass::default_for(method, ty).filter(is_installed);
        let type_name = format_type(PgType::new(ty), self);
        if let Some(OperatorClass { name, .. }) = named.filter(|class| !class.accepts(ty)) {
            let message =
                format!("operator class \"{name}\" does not accept data type {type_name}");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let [named, default] = [named, default].map(|class| class.map(|class| class.oid));
        // Other types of pg_catalog without a class, such as `xid`, have an order here.
        let has_order = !pontoon_types::is_unordered(ty) && ty.extension().is_none();
        if method == IndexMethod::Btree && (default.is_some() || has_order) {
            return Ok(named.filter(|_| named != default));
        }
        named.or(default).map(Some).ok_or_else(|| {
            let method = method.name();
            let message = format!("data type {type_name} has no default operator class for access method \"{method}\"");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
                "You must specify an operator class for the index or define a default operator class \
                 for the data type.",
            )
        })
    }

    /// The locale of the nondeterministic collation of a key, if it has one.
    pub(crate) fn equating_locale(
        &mut self,
        table: &TableDesc,
        key: &IndexColumn,
    ) -> Result<Option<String>, SqlError> {
        if !self.catalog().has_nondeterministic_collations() {
            return Ok(None);
        }
        let catalog = self.change.snapshot_so_far();
        let cx = BindContext {
            catalog: &catalog,
            search_path: &[],
            params: &[],
            eval: &*self.runner.eval(&catalog),
            virtual_table,
        };
        equating_locale(&cx, table, key)
    }

    /// Makes the keys of a b-tree follow their nondeterministic collations. A query does not use another index
    /// under such a collation.
    pub(crate) fn equate_keys(
        &mut self,
        table: &TableDesc,
        index: &mut IndexDesc,
    ) -> Result<(), SqlError> {
        let is_inverted = index.is_inverted();
        let (is_exclusion, is_deferrable) = (index.is_exclusion(), index.deferral.is_deferrable());
        for key in &mut index.columns {
            key.equating_locale = None;
            let Some(locale) = self.equating_locale(table, key)? else {
                continue;
            };
            let class = key.explicit_class(table).map(|class| class.name);
            let refused = match class.filter(|name| name.ends_with("_pattern_ops")) {
                Some(name) => format!("operator class \"{name}\""),
                None if is_exclusion => "exclusion constraints".to_owned(),
                None if is_deferrable => "deferrable constraints".to_owned(),
                None => {
                    key.equating_locale = (!is_inverted).then_some(locale);
                    continue;
                }
            };
            return Err(not_for_nondeterministic(&refused));
        }
        Ok(())
    }

    /// Resolves the operators of an exclusion constraint, one name for each key of its index.
    pub(crate) fn exclusion_operators(
        &mut self,
        table: &TableDesc,
        index: &IndexDesc,
        names: &[String],
    ) -> Result<Vec<Oid>, SqlError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let catalog = self.change.snapshot_so_far();
        let eval = self.runner.eval(&catalog);
        let cx = BindContext {
            catalog: &catalog,
            search_path: self.search_path(),
            params: &[],
            eval: eval.as_ref(),
            virtual_table,
        };
        let mut operators = Vec::with_capacity(names.len());
        for (key, name) in index.columns.iter().zip(names) {
            let operator = cx.bind(|binder| {
                binder.type_operator(name, key.ty(table).map_or(Oid::INVALID, |ty| ty.oid), 0)
            })?;
            let (problem, detail) = match operator.name {
                name if name == "=" && !pontoon_types::geometry::is_geometric(operator.left)
                    || index.is_inverted() && matches!(name, "<>" | "&&" | "-|-" | "~=") =>
                {
                    operators.push(operator.oid);
                    continue;
                }
                name if operator.commutator != Some(name) => (
                    "commutative",
                    "Only commutative operators can be used in exclusion constraints.",
                ),
                _ => (
                    "a member of the operator family",
                    "The exclusion operator must be related to the index operator class for the constraint.",
                ),
            };
            let [left, right] =
                [operator.left, operator.right].map(|ty| format_type(PgType::new(ty), self));
            let message = format!("operator {name}({left},{right}) is not {problem}");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail));
        }
        Ok(operators)
    }
}
