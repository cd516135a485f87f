//! Validates and stores the properties of tables that only PostgreSQL acts on, such as CLUSTER ON.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, Relation, SequenceDesc, TableDesc};
use pontoon_catalog::relations::tuning::ColumnTuning;
use pontoon_parse::ddl::tuning::{Tune, TuneColumn};
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use sqlparser::ast::Ident;

use super::options::{changed, check_column, invalid, without};
use crate::alteration::alter::column;
use crate::execute::Ddl;

/// PostgreSQL lowers higher targets to this one.
const STATISTICS_TARGET_MAX: i64 = 10_000;

fn index_named<'a>(table: &'a TableDesc, name: &Ident) -> Result<&'a IndexDesc, SqlError> {
    let found = table.indexes.iter().find(|index| index.name == name.value);
    found.map(AsRef::as_ref).ok_or_else(|| {
        let message = format!(
            "index \"{}\" for table \"{}\" does not exist",
            name.value, table.name
        );
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

fn replica_identity_index(table: &TableDesc, name: &Ident) -> Result<Oid, SqlError> {
    let (index, name) = (index_named(table, name)?, &name.value);
    let (state, kind) = if !index.is_unique() && index.temporal.is_none() {
        (SqlState::WRONG_OBJECT_TYPE, "non-unique")
    } else if index.deferral.is_deferrable() {
        (SqlState::FEATURE_NOT_SUPPORTED, "non-immediate")
    } else if index.all_sql().next().is_some() {
        (
            SqlState::FEATURE_NOT_SUPPORTED,
            index.predicate.as_ref().map_or("expression", |_| "partial"),
        )
    } else if let Some(column) = table
        .columns_at(&index.positions())
        .find(|column| !column.not_null)
    {
        let message = format!(
            "index \"{name}\" cannot be used as replica identity because column \"{}\" is nullable",
            column.name
        );
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    } else {
        return Ok(index.oid);
    };
    Err(SqlError::new(
        state,
        format!("cannot use {kind} index \"{name}\" as replica identity"),
    ))
}

fn tune_column(tuning: &mut ColumnTuning, action: &TuneColumn) -> Result<(), SqlError> {
    match action {
        TuneColumn::Statistics(target @ ..-1) => {
            return Err(invalid(format!("statistics target {target} is too low")));
        }
        TuneColumn::Statistics(target) => {
            tuning.statistics_target = i32::try_from(STATISTICS_TARGET_MAX.min(*target)).ok()
        }
        TuneColumn::Storage(name) => {
            tuning.storage = match name.to_ascii_lowercase().as_str() {
                "default" => None,
                "plain" => Some('p'),
                "main" => Some('m'),
                "external" => Some('e'),
                "extended" => Some('x'),
                _ => return Err(invalid(format!("invalid storage type \"{name}\""))),
            };
        }
        TuneColumn::Compression(name) => {
            tuning.compression = match name.as_str() {
                "default" => None,
                "pglz" => Some('p'),
                "lz4" => Some('l'),
                _ => return Err(invalid(format!("invalid compression method \"{name}\""))),
            };
        }
        TuneColumn::SetOptions(options) => {
            check_column(options)?;
            tuning.options = changed(&tuning.options, options);
        }
        TuneColumn::ResetOptions(options) => tuning.options = without(&tuning.options, options),
    }
    Ok(())
}

/// The target that SET STATISTICS leaves; `None` for the default.
pub(crate) fn statistics_target(action: &TuneColumn) -> Result<Option<i32>, SqlError> {
    let mut tuning = ColumnTuning::default();
    tune_column(&mut tuning, action)?;
    Ok(tuning.statistics_target.filter(|own| *own >= 0))
}

fn key_names<'a>(table: &'a TableDesc, index: &'a IndexDesc) -> impl Iterator<Item = &'a str> {
    let keys = index.columns.iter();
    let names = keys.filter_map(|key| Some(key.name_and_type(table)?.0));
    names.chain(table.columns_at(&index.include).map(|own| &*own.name))
}

/// The number of an index's column, from 1.
pub(crate) fn key_number(
    table: &TableDesc,
    index: &IndexDesc,
    name: &Ident,
) -> Result<usize, SqlError> {
    let at = key_names(table, index).position(|own| own == name.value);
    at.map(|at| at + 1).ok_or_else(|| {
        let message = format!(
            "column \"{}\" of relation \"{}\" does not exist",
            name.value, index.name
        );
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

impl Ddl {
    /// CLUSTER records the index. Rows stay in the order of their primary key.
    pub(crate) fn cluster(
        &mut self,
        table: Option<&Name>,
        index: Option<&Ident>,
    ) -> Result<(), SqlError> {
        let Some(name) = table else {
            return Ok(());
        };
        let table = match self
            .find(name)?
            .ok_or_else(|| self.missing("relation", name))?
        {
            Relation::Table(table) => table,
            other => {
                let message = format!("\"{}\" is not a table or materialized view", other.name());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        };
        match index {
            Some(index) => self.tune(&table, &Tune::Cluster(Some(index.clone()))),
            None if table.tuning.clustered_index.is_some() => Ok(()),
            None => {
                let message = format!(
                    "there is no previously clustered index for table \"{}\"",
                    table.name
                );
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }

    pub(crate) fn tune_key(
        &mut self,
        (table, index): (&TableDesc, &IndexDesc),
        number: usize,
        action: &TuneColumn,
    ) -> Result<(), SqlError> {
        let name = &index.name;
        let refused = match action {
            TuneColumn::Statistics(_) => None,
            TuneColumn::Storage(_) => Some("SET STORAGE"),
            TuneColumn::Compression(_) => Some("SET COMPRESSION"),
            TuneColumn::SetOptions(_) => Some("SET"),
            TuneColumn::ResetOptions(_) => Some("RESET"),
        };
        if let Some(refused) = refused {
            let message = format!(
                "ALTER action ALTER COLUMN ... {refused} cannot be performed on relation \"{name}\""
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("This operation is not supported for indexes."));
        }
        let (target, mut changed) = (statistics_target(action)?, index.clone());
        let column = key_names(table, index).nth(number - 1).ok_or_else(|| {
            let message = format!("column number {number} of relation \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })?;
        let key = changed.columns.get_mut(number - 1);
        let kind = key.as_ref().map_or("included", |_| "non-expression");
        let Some(expression) = key.and_then(|key| key.expression.as_mut()) else {
            let message = format!(
                "cannot alter statistics on {kind} column \"{column}\" of index \"{name}\""
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        };
        expression.statistics_target = target;
        let mut new = table.clone();
        if let Some(own) = new.indexes.iter_mut().find(|own| own.oid == index.oid) {
            *own = Arc::new(changed);
        }
        self.change.put_table(new).map(drop)
    }

    pub(crate) fn tune(&mut self, table: &TableDesc, action: &Tune) -> Result<(), SqlError> {
        let mut new = table.clone();
        match action {
            Tune::Unlogged(is_unlogged) => {
                if *is_unlogged {
                    self.check_unpublished(table)?;
                }
                new.tuning.is_unlogged = *is_unlogged;
                let owned = self
                    .catalog()
                    .sequences
                    .values()
                    .filter(|own| own.owned_by.is_some_and(|(oid, _)| oid == table.oid));
                for sequence in Vec::from_iter(owned.map(|own| SequenceDesc::clone(own))) {
                    self.change.put_sequence(SequenceDesc {
                        is_unlogged: *is_unlogged,
                        ..sequence
                    })?;
                }
            }
            Tune::Cluster(None) => new.tuning.clustered_index = None,
            Tune::Cluster(Some(name)) => {
                new.tuning.clustered_index = Some(index_named(table, name)?.oid)
            }
            Tune::ReplicaIdentity(code, index) => {
                let index = index
                    .as_ref()
                    .map(|name| replica_identity_index(table, name));
                new.tuning.replica_identity_index = index.transpose()?;
                new.tuning.replica_identity = Some(*code);
            }
            Tune::Key(..) => {
                let message = "cannot refer to non-index column by number";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Tune::Column(name, action) => {
                if let Some(column) = new.columns.get_mut(column(table, name)?) {
                    tune_column(&mut column.tuning, action)?;
                }
            }
        }
        self.change.put_table(new).map(drop)
    }
}
