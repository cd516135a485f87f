//! CREATE SEQUENCE, ALTER SEQUENCE.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_bind::resolve_type;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, Relation, SequenceDesc, TableDesc};
use pontoon_catalog::relations::temporary::storage_id;
use pontoon_catalog::stored_sql::named_relations::uses_sequence;
use pontoon_engine::sequences::Position;
use pontoon_parse::statement::{AlterSequence, CreateSequence, Name, SequenceOptions};
use pontoon_types::{Oid, UserTypes};

use crate::change::creation_target;
use crate::execute::Ddl;

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// The minimum and maximum of a sequence's type.
fn limits(ty: Oid) -> Result<(i64, i64), SqlError> {
    match ty {
        Oid::INT2 => Ok((i64::from(i16::MIN), i64::from(i16::MAX))),
        Oid::INT4 => Ok((i64::from(i32::MIN), i64::from(i32::MAX))),
        Oid::INT8 => Ok((i64::MIN, i64::MAX)),
        _ => Err(invalid(
            "sequence type must be smallint, integer, or bigint".to_owned(),
        )),
    }
}

/// Applies options to a sequence; one that `is_new` gets defaults for what is not given.
fn apply(
    sequence: &mut SequenceDesc,
    options: &SequenceOptions,
    is_new: bool,
    scope: &dyn UserTypes,
) -> Result<(), SqlError> {
    apply_bounds(sequence, options, is_new, scope)?;
    let ascends = sequence.increment > 0;
    match options.start {
        Some(start) => sequence.start = start,
        None if is_new => sequence.start = if ascends { sequence.min } else { sequence.max },
        None => {}
    }
    let check_in_bounds = |value: i64, word: &str| {
        if value < sequence.min {
            return Err(invalid(format!(
                "{word} value ({value}) cannot be less than MINVALUE ({})",
                sequence.min
            )));
        }
        if value > sequence.max {
            return Err(invalid(format!(
                "{word} value ({value}) cannot be greater than MAXVALUE ({})",
                sequence.max
            )));
        }
        Ok(())
    };
    check_in_bounds(sequence.start, "START")?;
    if let Some(Some(restart)) = options.restart {
        check_in_bounds(restart, "RESTART")?;
    }
    if let Some(cache) = options.cache {
        if cache <= 0 {
            return Err(invalid(format!(
                "CACHE ({cache}) must be greater than zero"
            )));
        }
        sequence.cache = cache;
    }
    if let Some(cycle) = options.cycle {
        sequence.cycle = cycle;
    }
    sequence.is_unlogged = options.is_unlogged.unwrap_or(sequence.is_unlogged);
    Ok(())
}

/// The part of [`apply`] for the type, the increment and the bounds. A bound of `Some(None)` is NO MINVALUE
/// or NO MAXVALUE.
fn apply_bounds(
    sequence: &mut SequenceDesc,
    options: &SequenceOptions,
    is_new: bool,
    scope: &dyn UserTypes,
) -> Result<(), SqlError> {
    let old_limits = limits(sequence.ty)?;
    let mut type_changed = false;
    if let Some(ty) = &options.ty {
        let ty = resolve_type(ty, scope)?.oid;
        type_changed = ty != sequence.ty;
        sequence.ty = ty;
    }
    let (type_min, type_max) = limits(sequence.ty)?;
    if let Some(increment) = options.increment {
        if increment == 0 {
            return Err(invalid("INCREMENT must not be zero".to_owned()));
        }
        sequence.increment = increment;
    }
    let ascends = sequence.increment > 0;
    let default_max = if ascends { type_max } else { -1 };
    let default_min = if ascends { 1 } else { type_min };
    match options.max {
        Some(Some(max)) => sequence.max = max,
        Some(None) => sequence.max = default_max,
        None if is_new => sequence.max = default_max,
        None if type_changed && sequence.max == old_limits.1 => sequence.max = type_max,
        None => {}
    }
    match options.min {
        Some(Some(min)) => sequence.min = min,
        Some(None) => sequence.min = default_min,
        None if is_new => sequence.min = default_min,
        None if type_changed && sequence.min == old_limits.0 => sequence.min = type_min,
        None => {}
    }
    let type_name = pontoon_types::format_type(pontoon_types::PgType::new(sequence.ty), scope);
    for (value, word) in [(sequence.max, "MAXVALUE"), (sequence.min, "MINVALUE")] {
        if !(type_min..=type_max).contains(&value) {
            return Err(invalid(format!(
                "{word} ({value}) is out of range for sequence data type {type_name}"
            )));
        }
    }
    if sequence.min >= sequence.max {
        return Err(invalid(format!(
            "MINVALUE ({}) must be less than MAXVALUE ({})",
            sequence.min, sequence.max
        )));
    }
    Ok(())
}

impl Ddl {
    /// The descriptor of a new sequence, not yet in the catalog. RESTART sets its counter.
    pub(crate) async fn new_sequence(
        &mut self,
        schema: Oid,
        schema_name: &str,
        name: &str,
        ty: Oid,
        options: &SequenceOptions,
    ) -> Result<SequenceDesc, SqlError> {
        self.rights().check_schema(schema, Privileges::CREATE)?;
        let oid = self.new_oid().await?;
        let mut sequence = SequenceDesc {
            oid,
            name: name.to_owned(),
            schema,
            schema_name: schema_name.to_owned(),
            ty,
            start: 1,
            increment: 1,
            min: 1,
            max: i64::MAX,
            cache: 1,
            cycle: false,
            is_unlogged: false,
            owned_by: None,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Sequence),
            storage: storage_id(schema, oid),
            comment: None,
        };
        apply(&mut sequence, options, true, self)?;
        if let Some(Some(last)) = options.restart {
            let position = Position {
                last,
                called: false,
            };
            let sequences = self.runner.shared.sequences_of(&sequence);
            sequences
                .initialize(&self.engine().db, &sequence, position)
                .await?;
        }
        Ok(sequence)
    }

    pub(crate) async fn create_sequence(
        &mut self,
        create: &CreateSequence,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE SEQUENCE";
        let (schema, schema_name, name) =
            creation_target(self.catalog(), self.search_path(), &create.name)?;
        if self.change.relation_in(schema, &name).is_some() && create.if_not_exists {
            self.notice(
                SqlState::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists, skipping"),
            );
            return Ok(TAG);
        }
        self.change.check_free(schema, &name)?;
        let mut sequence = self
            .new_sequence(schema, &schema_name, &name, Oid::INT8, &create.options)
            .await?;
        if let Some(owned_by) = &create.options.owned_by {
            sequence.owned_by = self.owner_column(owned_by.as_ref(), sequence.owner)?;
        }
        self.change.put_sequence(sequence)?;
        Ok(TAG)
    }

    /// Applies `change` to each column whose default uses a sequence.
    pub(crate) fn change_defaults_of(
        &mut self,
        sequence: Oid,
        change: impl Fn(&mut ColumnDesc, &CatalogSnapshot),
    ) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let Some(sequence) = catalog.sequences.get(&sequence) else {
            return Ok(());
        };
        let uses_this_sequence = |column: &ColumnDesc| uses_sequence(column, sequence, catalog);
        let mut changed = Vec::new();
        for table in catalog
            .users_of_sequence(sequence)
            .into_iter()
            .filter(|t| t.columns.iter().any(uses_this_sequence))
        {
            let mut new = TableDesc::clone(table);
            for column in new
                .columns
                .iter_mut()
                .filter(|column| uses_this_sequence(column))
            {
                change(column, catalog);
            }
            changed.extend((new.columns != table.columns).then_some(new));
        }
        for table in changed {
            self.change.put_table(table)?;
        }
        Ok(())
    }

    /// Resolves OWNED BY table.column to the table's OID and the column's position. `None` is OWNED BY NONE.
    fn owner_column(
        &self,
        name: Option<&Name>,
        owner: Oid,
    ) -> Result<Option<(Oid, usize)>, SqlError> {
        let Some(name) = name else { return Ok(None) };
        let mut table = name.clone();
        let column = table
            .0
            .pop()
            .and_then(|p| p.as_ident().cloned())
            .filter(|_| !table.0.is_empty())
            .ok_or_else(|| {
                SqlError::new(SqlState::SYNTAX_ERROR, "invalid OWNED BY option")
                    .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")
            })?;
        let table = self.table(&table)?;
        if table.owner != owner {
            let message = "sequence must have same owner as table it is linked to";
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        Ok(Some((
            table.oid,
            crate::alteration::alter::column(&table, &column)?,
        )))
    }

    pub(crate) async fn alter_sequence(
        &mut self,
        alter: &AlterSequence,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "ALTER SEQUENCE";
        let sequence = match self.find(&alter.name)? {
            Some(Relation::Sequence(sequence)) => sequence,
            Some(other) => {
                return Err(SqlError::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a sequence", other.name()),
                ));
            }
            None => {
                let error = self.missing("relation", &alter.name);
                if alter.if_exists {
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    );
                    return Ok(TAG);
                }
                return Err(error);
            }
        };
        self.change_sequence(sequence.oid, &alter.options).await?;
        Ok(TAG)
    }

    /// Alters a sequence. With new options its counter moves to a new storage id, the id in its key. Nodes cache
    /// blocks of values by that id, so blocks reserved under the old options are no longer used.
    pub(crate) async fn change_sequence(
        &mut self,
        oid: Oid,
        options: &SequenceOptions,
    ) -> Result<(), SqlError> {
        let Some(old) = self
            .catalog()
            .sequences
            .get(&oid)
            .map(std::sync::Arc::clone)
        else {
            return Err(SqlError::internal("a sequence vanished"));
        };
        let mut new = SequenceDesc::clone(&old);
        apply(&mut new, options, false, self)?;
        if let Some(owned_by) = &options.owned_by {
            new.owned_by = self.owner_column(owned_by.as_ref(), new.owner)?;
        }
        let keeps_values = SequenceDesc {
            owned_by: old.owned_by,
            is_unlogged: old.is_unlogged,
            ..new.clone()
        } == *old;
        let position = match options.restart {
            None if keeps_values => return self.change.put_sequence(new),
            Some(Some(value)) => Position {
                last: value,
                called: false,
            },
            Some(None) => Position {
                last: new.start,
                called: false,
            },
            None => {
                self.lock_out_writers(oid).await?;
                Box::pin(self.runner.shared.collect_sequence(&old)).await;
                let sequences = self.runner.shared.sequences_of(&old);
                sequences
                    .retire(&self.engine().db, &old, &self.runner.txn)
                    .await?
            }
        };
        if !(new.min..=new.max).contains(&position.last) {
            let (word, limit, side) = if position.last < new.min {
                ("less", new.min, "MINVALUE")
            } else {
                ("greater", new.max, "MAXVALUE")
            };
            return Err(invalid(format!(
                "RESTART value ({}) cannot be {word} than {side} ({limit})",
                position.last
            )));
        }
        self.replace_counter(new, position).await
    }

    /// Writes a sequence under a new storage id, with its counter (`last_value`, `is_called`) at `position`.
    pub(crate) async fn replace_counter(
        &mut self,
        mut sequence: SequenceDesc,
        position: Position,
    ) -> Result<(), SqlError> {
        sequence.storage = storage_id(sequence.schema, self.new_oid().await?);
        let sequences = self.runner.shared.sequences_of(&sequence);
        sequences
            .initialize(&self.engine().db, &sequence, position)
            .await?;
        self.change.put_sequence(sequence)
    }
}
