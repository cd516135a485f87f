//! Binds PARTITION BY and FOR VALUES, and checks a new bound against those of the other partitions.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::analysis::walk::every_node_mut;
use pontoon_bind::definitions::stored::StoredKind;
use pontoon_bind::expressions::collation::is_collatable;
use pontoon_bind::expressions::equated::not_for_nondeterministic;
use pontoon_bind::syntax::output_name::of_index_key;
use pontoon_bind::tree::{CastKind, Derivation, Expr, Expr as BoundExpr};
use pontoon_bind::{Assignee, BindContext, position_of};
use pontoon_catalog::desc::{IndexColumn, TableDesc};
use pontoon_catalog::relations::index::KeyExpression;
use pontoon_catalog::relations::inheritance::{PartitionBound, PartitionKey, RangeLimit, Strategy};
use pontoon_catalog::relations::partition_hash::is_hashable;
use pontoon_catalog::relations::partition_map::PartitionMap;
use pontoon_engine::node::virtual_table;
use pontoon_parse::ddl::inheritance::{BoundClause, PartitionBy};
use pontoon_parse::statement::IndexElement;
use pontoon_plan::eval::{NoRow, eval};
use pontoon_types::defined::catalog_text;
use pontoon_types::order::opclass::IndexMethod;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Oid, PgType, format_type};
use sqlparser::ast::Expr as Ast;

use super::inherit::mismatch;
use crate::execute::Ddl;

/// Maximum number of columns in a partition key, as in PostgreSQL.
const KEYS_MAX: usize = 32;

fn invalid_object(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

pub(crate) fn invalid_table(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message.into())
}

/// Rewords the error of an index key for a partition key.
fn for_partition_key(error: SqlError, key: &Ast) -> SqlError {
    let message = match key {
        Ast::Identifier(name) if error.state == SqlState::UNDEFINED_COLUMN => {
            if crate::tables::create_table::SYSTEM_COLUMNS.contains(&name.value.as_str()) {
                return invalid_object(format!(
                    "cannot use system column \"{}\" in partition key",
                    name.value
                ));
            }
            format!(
                "column \"{}\" named in partition key does not exist",
                name.value
            )
        }
        _ => error
            .message
            .replace("index expression", "partition key expression"),
    };
    SqlError::new(error.state, message).at(position_of(key))
}

/// Binds the values of one partition.
struct BoundValues<'a> {
    cx: BindContext<'a>,
    /// The name and type of each key.
    keys: Vec<(&'a str, PgType)>,
}

impl BoundValues<'_> {
    /// The stored text of a value for a key; `None` for NULL.
    fn value(&self, e: &Ast, (name, ty): (&str, PgType)) -> Result<Option<String>, SqlError> {
        let unsupported = |what: &str| {
            SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("cannot use {what}"),
            )
            .at(position_of(e))
        };
        let target = Some((ty, Assignee::Column(name)));
        let bound: Expr = match self
            .cx
            .bind(|binder| binder.standalone(e, target, "partition bound"))
        {
            Ok(bound) if bound.has_subquery() => {
                return Err(unsupported("subquery in partition bound"));
            }
            Err(error)
                if matches!(
                    error.state,
                    SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
                ) =>
            {
                return Err(unsupported(
                    "column reference in partition bound expression",
                ));
            }
            Err(error) if error.state == SqlState::DATATYPE_MISMATCH => {
                let shown = format_type(PgType::new(ty.oid), self.cx.eval.types());
                let message =
                    format!("specified value cannot be cast to type {shown} for column \"{name}\"");
                return Err(mismatch(message).at(position_of(e)));
            }
            other => other?,
        };
        let value = eval(&bound, &NoRow, self.cx.eval, &[])?;
        Ok((!value.is_null()).then(|| catalog_text::value_text(&value, ty, self.cx.eval)))
    }

    fn list(&self, values: &[Ast]) -> Result<PartitionBound, SqlError> {
        let mut distinct = Vec::with_capacity(values.len());
        for (e, key) in values.iter().zip(self.keys.iter().cycle()) {
            let value = self.value(e, *key)?;
            if !distinct.contains(&value) {
                distinct.push(value);
            }
        }
        Ok(PartitionBound::List(distinct))
    }

    /// The values after `keyword`, FROM or TO.
    fn limits(&self, values: &[Ast], keyword: &str) -> Result<Vec<RangeLimit<String>>, SqlError> {
        if values.len() != self.keys.len() {
            return Err(invalid_table(format!(
                "{keyword} must specify exactly one value per partitioning column"
            )));
        }
        let mut limits: Vec<RangeLimit<String>> = Vec::new();
        for (e, key) in values.iter().zip(&self.keys) {
            let limit = match e {
                Ast::Identifier(word) if word.value == "minvalue" => RangeLimit::Min,
                Ast::Identifier(word) if word.value == "maxvalue" => RangeLimit::Max,
                _ => RangeLimit::Value(
                    self.value(e, *key)?
                        .ok_or_else(|| invalid_object("cannot specify NULL in range bound"))?,
                ),
            };
            let word = match limits.last().filter(|last| **last != limit) {
                Some(RangeLimit::Min) => "MINVALUE",
                Some(RangeLimit::Max) => "MAXVALUE",
                _ => {
                    limits.push(limit);
                    continue;
                }
            };
            return Err(
                mismatch(format!("every bound following {word} must also be {word}"))
                    .at(position_of(e)),
            );
        }
        Ok(limits)
    }

    fn bound(&self, clause: &BoundClause, strategy: Strategy) -> Result<PartitionBound, SqlError> {
        match (clause, strategy) {
            (BoundClause::Default, Strategy::Hash) => Err(invalid_table(
                "a hash-partitioned table may not have a default partition",
            )),
            (BoundClause::Default, _) => Ok(PartitionBound::Default),
            (BoundClause::List(values), Strategy::List) => self.list(values),
            (BoundClause::Range(from, to), Strategy::Range) => Ok(PartitionBound::Range(
                self.limits(from, "FROM")?,
                self.limits(to, "TO")?,
            )),
            (BoundClause::Hash { modulus: 0, .. }, Strategy::Hash) => Err(invalid_table(
                "modulus for hash partition must be an integer value greater than zero",
            )),
            (&BoundClause::Hash { modulus, remainder }, Strategy::Hash) => {
                match remainder < modulus {
                    true => Ok(PartitionBound::Hash { modulus, remainder }),
                    false => Err(invalid_table(
                        "remainder for hash partition must be less than modulus",
                    )),
                }
            }
            _ => Err(invalid_table(format!(
                "invalid bound specification for a {} partition",
                strategy.name()
            ))),
        }
    }
}

impl Ddl {
    /// The partition key of a new table.
    pub(crate) fn partition_key(
        &mut self,
        table: &TableDesc,
        by: &PartitionBy,
    ) -> Result<PartitionKey, SqlError> {
        let written = &by.strategy.value;
        let mut strategies = [Strategy::Range, Strategy::List, Strategy::Hash].into_iter();
        let strategy = strategies
            .find(|known| written.eq_ignore_ascii_case(known.name()))
            .ok_or_else(|| {
                let message = format!("unrecognized partitioning strategy \"{written}\"");
                SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            })?;
        if by.keys.len() > KEYS_MAX {
            let message = format!("cannot partition using more than {KEYS_MAX} columns");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        if strategy == Strategy::List && by.keys.len() > 1 {
            return Err(invalid_object(
                "cannot use \"list\" partition strategy with more than one column",
            ));
        }
        let columns = by
            .keys
            .iter()
            .map(|key| self.partition_column(table, key, strategy));
        let key = PartitionKey {
            strategy,
            columns: columns.collect::<Result<_, _>>()?,
        };
        if let Some((_, column)) = table
            .live_columns()
            .find(|(at, c)| c.generated.is_some() && key.depends_on(*at))
        {
            return Err(
                invalid_object("cannot use generated column in partition key")
                    .with_detail(format!("Column \"{}\" is a generated column.", column.name)),
            );
        }
        Ok(key)
    }

    /// Whether a key has an ICU collation, or has none of its own and is computed from a value that may.
    fn may_order_by_icu(
        &mut self,
        table: &TableDesc,
        element: &IndexElement,
        key: &IndexColumn,
    ) -> Result<bool, SqlError> {
        let collations_at = |positions| table.columns_at(positions).map(|column| column.collation);
        let collations = match (key.collation, &key.expression) {
            (Some(_), _) => vec![key.collation],
            (None, Some(KeyExpression { sql, .. })) => {
                let (_, mut bound) =
                    self.bind_index_sql(&element.expr, StoredKind::IndexKey, table)?;
                let mut all = Vec::from_iter(collations_at(&sql.columns));
                every_node_mut(&mut bound, &mut |node| {
                    if let BoundExpr::Cast {
                        kind: CastKind::Collate(Derivation::Explicit(collation)),
                        ..
                    } = node
                    {
                        all.push(Some(*collation));
                    }
                });
                all
            }
            (None, None) => collations_at(std::slice::from_ref(&key.column)).collect(),
        };
        let ty = key.ty(table).map_or(Oid::INVALID, |own| own.oid);
        let is_icu = |collation| self.catalog().ordering_locale(collation, ty).is_some();
        Ok(collations.into_iter().any(is_icu))
    }

    fn partition_column(
        &mut self,
        table: &TableDesc,
        element: &IndexElement,
        strategy: Strategy,
    ) -> Result<IndexColumn, SqlError> {
        let key = self.index_key(table, &element.expr, &of_index_key(&element.expr));
        let mut key = key.map_err(|error| for_partition_key(error, &element.expr))?;
        if key
            .expression
            .as_ref()
            .is_some_and(|expression| expression.sql.columns.is_empty())
        {
            return Err(invalid_object(
                "cannot use constant expression as partition key",
            ));
        }
        let ty = key.ty(table).map_or(Oid::INVALID, |ty| ty.oid);
        // The built-in hash and b-tree classes of a type have the same names.
        let class = element
            .class
            .as_ref()
            .map(|name| self.class_named(IndexMethod::Btree, name));
        key.class = self.key_class(IndexMethod::Btree, ty, class.transpose()?)?;
        crate::indexes::index_method::signature_bytes(
            IndexMethod::Btree,
            &key,
            &element.class_options,
        )?;
        if self.equating_locale(table, &key)?.is_some() {
            return Err(not_for_nondeterministic("partition keys")
                .with_hint("Add COLLATE \"C\" to the partition key."));
        }
        if strategy == Strategy::Range
            && is_collatable(ty)
            && self.may_order_by_icu(table, element, &key)?
        {
            return Err(
                SqlError::unsupported("range partitioning by an ICU collation")
                    .with_hint("Add COLLATE \"C\" to the partition key."),
            );
        }
        if strategy == Strategy::Hash && !is_hashable(ty) {
            let shown = format_type(PgType::new(ty), self);
            return Err(SqlError::unsupported(format!(
                "hash partitioning by type {shown}"
            )));
        }
        Ok(key)
    }

    /// The bound of `name`, a new partition of `parent`.
    pub(crate) fn partition_bound(
        &mut self,
        parent: &TableDesc,
        name: &str,
        clause: &BoundClause,
    ) -> Result<PartitionBound, SqlError> {
        let key = parent.inheritance.key.as_ref();
        let key =
            key.ok_or_else(|| invalid_object(format!("\"{}\" is not partitioned", parent.name)))?;
        let catalog = self.change.snapshot_so_far();
        let session = self.runner.eval(&catalog);
        let values = BoundValues {
            cx: BindContext {
                catalog: &catalog,
                search_path: self.search_path(),
                params: &[],
                eval: session.as_ref(),
                virtual_table,
            },
            keys: key
                .columns
                .iter()
                .filter_map(|key| key.name_and_type(parent))
                .collect(),
        };
        let bound = values.bound(clause, key.strategy)?;
        let map = PartitionMap::of(&catalog, parent, session.as_ref())?;
        self.check_free_bound(&map, name, &bound, session.as_ref())?;
        Ok(bound)
    }

    /// Fails if a bound is empty, or overlaps that of another partition.
    fn check_free_bound(
        &self,
        map: &PartitionMap,
        name: &str,
        bound: &PartitionBound,
        session: &dyn EvalContext,
    ) -> Result<(), SqlError> {
        if let PartitionBound::Range(from, to) = bound
            && map
                .intervals_of(bound, session)?
                .iter()
                .any(|(start, end)| start >= end)
        {
            let [from, to] =
                [from, to].map(|limits| RangeLimit::list_text(limits, &map.types, session));
            return Err(invalid_object(format!(
                "empty range bound specified for partition \"{name}\""
            ))
            .with_detail(format!(
                "Specified lower bound {from} is greater than or equal to upper bound {to}."
            )));
        }
        if let PartitionBound::Hash { modulus, .. } = *bound
            && let Some((other, _, oid)) = map
                .hash_partitions()
                .find(|(other, ..)| !modulus.max(*other).is_multiple_of(modulus.min(*other)))
        {
            let relation = if other < modulus {
                "divisible by"
            } else {
                "a factor of"
            };
            let detail = format!(
                "The new modulus {modulus} is not {relation} {other}, the modulus of existing partition \"{}\".",
                self.table_now(oid)?.name
            );
            let message =
                "every hash partition modulus must be a factor of the next larger modulus";
            return Err(invalid_object(message).with_detail(detail));
        }
        let Some(other) = map.conflict(bound, session)? else {
            return Ok(());
        };
        let relation = match bound {
            PartitionBound::Default => "conflicts with existing default",
            _ => "would overlap",
        };
        let other = &self.table_now(other)?.name;
        Err(invalid_object(format!(
            "partition \"{name}\" {relation} partition \"{other}\""
        )))
    }
}
