//! Attaches and detaches partitions, and gives them the indexes and foreign keys of their parent.
//!
//! Invariant: a change that narrows the values of a partition checks its rows and writes its descriptor, so a
//! concurrent writer of that partition cannot commit under the old bounds.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexColumn, IndexDesc, IndexKind, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::relations::inheritance::PartitionBound;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_exec as exec;
use pontoon_parse::ddl::inheritance::{BoundClause, Relink};
use pontoon_parse::statement::{ColumnDef, Name};
use pontoon_types::Oid;

use super::inherit::{mismatch, wrong_type};
use super::partition_bound::invalid_table;
use crate::alteration::alter_tree::Reach;
use crate::execute::Ddl;
use crate::indexes::index::over_columns_of;
use crate::tables::create_table::key_constraint;

fn not_supported(message: String) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// Fails unless each partition can enforce an index on its own rows alone.
pub(crate) fn check_partitioned_index(
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<(), SqlError> {
    let Some(key) = &table.inheritance.key else {
        return Ok(());
    };
    if index.is_exclusion() {
        return Err(not_supported(
            "exclusion constraints are not supported on partitioned tables".to_owned(),
        ));
    }
    let is_covered = |key: &&IndexColumn| {
        key.expression.is_none() && index.columns.iter().any(|own| own.column == key.column)
    };
    let Some(missing) = key
        .columns
        .iter()
        .find(|key| index.is_unique() && !is_covered(key))
    else {
        return Ok(());
    };
    let kind = if index.kind == IndexKind::Primary {
        "PRIMARY KEY"
    } else {
        "UNIQUE"
    };
    Err(match table.columns.get(missing.column) {
        None => not_supported(format!("unsupported {kind} constraint with partition key definition"))
            .with_detail(format!("{kind} constraints cannot be used when partition keys include expressions.")),
        Some(column) => not_supported("unique constraint on partitioned table must include all partitioning columns".to_owned())
            .with_detail(format!(
                "{kind} constraint on table \"{}\" lacks column \"{}\" which is part of the partition key.",
                table.name, column.name
            )),
    })
}

/// Whether two indexes of one table have the same entries, and are both unique or both not.
fn is_equivalent(ddl: &Ddl, table: &TableDesc, a: &IndexDesc, b: &IndexDesc) -> bool {
    let key = |key: &IndexColumn| (key.column, key.class);
    let traits = |index: &IndexDesc| {
        (
            index.is_unique(),
            index.nulls_not_distinct,
            index.method,
            index.deferral,
            index.predicate.is_some(),
        )
    };
    let mut texts = a.all_sql().zip(b.all_sql());
    !a.is_exclusion()
        && a.columns.iter().map(key).eq(b.columns.iter().map(key))
        && a.include == b.include
        && traits(a) == traits(b)
        && texts.all(|(a, b)| ddl.is_same_sql(table, Some(&a.text), Some(&b.text)))
}

/// Fails unless a partition and its parent are both temporary or both not. `verb` is "create" or "attach".
pub(crate) fn check_persistence(
    child: &TableDesc,
    parent: &TableDesc,
    verb: &str,
) -> Result<(), SqlError> {
    let [own, other] = [child, parent].map(|t| {
        if t.schema == TEMPORARY {
            "temporary"
        } else {
            "permanent"
        }
    });
    if own == other {
        return Ok(());
    }
    Err(wrong_type(format!(
        "cannot {verb} a {own} relation as partition of {other} relation \"{}\"",
        parent.name
    )))
}

fn not_partitioned(table: &TableDesc) -> SqlError {
    let message = format!("table \"{}\" is not partitioned", table.name);
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

impl Ddl {
    /// Applies the clauses that PARTITION OF or OF gives for a column of the parent or the type.
    pub(crate) fn set_column_options(
        &mut self,
        table: &mut TableDesc,
        def: &ColumnDef,
    ) -> Result<(), SqlError> {
        let name = &def.name.value;
        if def.identity.is_some() || def.generated.is_some() {
            let kind = def.identity.as_ref().map_or("generated", |_| "identity");
            let tables = table.of_type.map_or("partitions", |_| "typed tables");
            return Err(not_supported(format!(
                "{kind} columns are not supported on {tables}"
            )));
        }
        let column = table
            .position_of(name)
            .and_then(|at| table.columns.get_mut(at));
        let column = column.ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" does not exist"),
            )
        })?;
        let collation =
            self.declared_collation(def.collation.as_ref(), column.ty, column.domain)?;
        if def.collation.is_some()
            && self
                .catalog()
                .collations_conflict(collation, column.collation)
        {
            return Err(SqlError::unsupported(
                "a collation of its own for a column of PARTITION OF or OF",
            ));
        }
        column.not_null |= def.not_null == Some(true);
        if let Some(default) = &def.default {
            let (text, _) = self.bind_default(default, name, column.ty)?;
            column.default = Some(text).filter(|text| !text.eq_ignore_ascii_case("null"));
            column.sequence = None;
        }
        Ok(())
    }

    /// Runs an action that links or unlinks tables or indexes.
    pub(crate) async fn relink(
        &mut self,
        relation: &Relation,
        action: &Relink,
    ) -> Result<(), SqlError> {
        let table = match (relation, action) {
            (Relation::Index(table, index), Relink::AttachIndex(name)) => {
                return self.attach_index(table, index, name);
            }
            (Relation::Table(table), _) if !table.is_materialized() => table,
            (other, _) => return Err(crate::alteration::alter::not_a_table(other)),
        };
        match action {
            Relink::Attach(name, clause) => self.attach_named(table, name, clause).await,
            Relink::Detach { name, concurrently } => self.detach(table, name, *concurrently).await,
            Relink::Finalize(name) => {
                let name = &self.partition_named(table, name)?.name;
                let message = format!("cannot complete detaching partition \"{name}\"");
                Err(
                    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_detail("There's no pending concurrent detach."),
                )
            }
            Relink::Inherit(name) => self.change_parent(table, name, true),
            Relink::NoInherit(name) => self.change_parent(table, name, false),
            Relink::Of(name) => self.set_table_type(table, name.as_ref()),
            Relink::AttachIndex(_) => {
                Err(wrong_type(format!("\"{}\" is not an index", table.name)))
            }
        }
    }

    async fn attach_named(
        &mut self,
        parent: &TableDesc,
        name: &Name,
        clause: &BoundClause,
    ) -> Result<(), SqlError> {
        if !parent.is_partitioned() {
            return Err(not_partitioned(parent));
        }
        let child = self.table(name)?;
        if child.is_materialized() {
            return Err(crate::alteration::alter::not_a_table(&Relation::Table(
                child,
            )));
        } else if child.is_partition() {
            return Err(wrong_type(format!(
                "\"{}\" is already a partition",
                child.name
            )));
        } else if child.of_type.is_some() {
            return Err(wrong_type("cannot attach a typed table as partition"));
        } else if !child.inheritance.parents.is_empty() {
            return Err(wrong_type("cannot attach inheritance child as partition"));
        } else if child.has_children() && !child.is_partitioned() {
            return Err(wrong_type("cannot attach inheritance parent as partition"));
        }
        check_persistence(&child, parent, "attach")?;
        self.check_nothing_deferred(&child, "ALTER TABLE")?;
        if let Some((_, extra)) = child
            .live_columns()
            .find(|(_, c)| parent.position_of(&c.name).is_none())
        {
            let message = format!(
                "table \"{}\" contains column \"{}\" not found in parent \"{}\"",
                child.name, extra.name, parent.name
            );
            return Err(mismatch(message)
                .with_detail("The new partition may contain only the columns present in parent."));
        }
        let bound = self.partition_bound(parent, &child.name, clause)?;
        self.attach(TableDesc::clone(&child), parent.oid, bound)
            .await
    }

    /// Writes `child` as a partition of `parent`, and checks the rows whose place that may change.
    pub(crate) async fn attach(
        &mut self,
        mut child: TableDesc,
        parent: Oid,
        bound: PartitionBound,
    ) -> Result<(), SqlError> {
        let (oid, parent) = (child.oid, self.table_now(parent)?);
        let inherited = child
            .checks
            .iter()
            .filter(|check| parent.passes_on_check(&check.name));
        child.inheritance.inherited_checks = inherited.map(|check| check.oid).collect();
        child.inheritance.inherited_columns = child.live_columns().map(|(_, c)| c.attnum).collect();
        child.inheritance.bound = Some(bound);
        self.link(child, parent.oid)?;
        if let Some(name) = self.table_out_of_bounds(oid).await? {
            let message =
                format!("partition constraint of relation \"{name}\" is violated by some row");
            return Err(SqlError::new(SqlState::CHECK_VIOLATION, message));
        }
        if let Some(default) = self.default_partition(&parent)
            && let Some(name) = self.table_out_of_bounds(default).await?
        {
            let message = format!(
                "updated partition constraint for default partition \"{name}\" would be violated by some row"
            );
            return Err(SqlError::new(SqlState::CHECK_VIOLATION, message));
        }
        let before = self.table_now(oid)?;
        for index in &parent.indexes {
            self.inherit_index(oid, &parent, index).await?;
        }
        for key in &parent.foreign_keys {
            self.inherit_foreign_key(oid, &parent, key).await?;
        }
        for trigger in &parent.triggers {
            self.inherit_trigger(oid, &parent, trigger, false).await?;
        }
        Box::pin(self.propagate(before, Reach::default())).await
    }

    fn default_partition(&self, parent: &TableDesc) -> Option<Oid> {
        let mut partitions = self.catalog().children_of(parent);
        partitions
            .find(|t| t.inheritance.bound == Some(PartitionBound::Default))
            .map(|t| t.oid)
    }

    /// Returns the name of a table that has a row outside its bounds, among `partition` and the partitions
    /// below it. First writes their descriptors, unchanged, so that concurrent writers of these tables
    /// conflict.
    async fn table_out_of_bounds(&mut self, partition: Oid) -> Result<Option<String>, SqlError> {
        let mut tables = Vec::new();
        for table in self.with_descendants(partition)? {
            self.lock_out_writers(table.oid).await?;
            tables.push(self.change.put_table(TableDesc::clone(&table))?);
        }
        let context = self
            .runner
            .context(&self.change.snapshot_so_far(), Arc::from([]));
        for table in tables {
            if Box::pin(exec::has_row_out_of_bounds(&table, &context)).await? {
                return Ok(Some(table.name.clone()));
            }
        }
        Ok(None)
    }

    fn partition_named(&self, parent: &TableDesc, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        if !parent.is_partitioned() {
            return Err(not_partitioned(parent));
        }
        let child = self.table(name)?;
        if parent.inheritance.children.contains(&child.oid) {
            return Ok(child);
        }
        let message = format!(
            "relation \"{}\" is not a partition of relation \"{}\"",
            child.name, parent.name
        );
        Err(SqlError::new(SqlState::UNDEFINED_TABLE, message))
    }

    async fn detach(
        &mut self,
        parent: &TableDesc,
        name: &Name,
        concurrently: bool,
    ) -> Result<(), SqlError> {
        let old = self.partition_named(parent, name)?;
        if concurrently && self.default_partition(parent).is_some() {
            let message = "cannot detach partitions concurrently when a default partition exists";
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        for table in self.with_descendants(old.oid)? {
            self.check_nothing_deferred(&table, "ALTER TABLE")?;
        }
        for trigger in old.triggers.iter().filter(|own| own.parent.is_some()) {
            self.remove_trigger(old.oid, trigger.oid)?;
        }
        let mut child = Arc::unwrap_or_clone(self.table_now(old.oid)?);
        (child.inheritance.bound, child.inheritance.attached) = (None, Vec::new());
        self.unlink(child, parent.oid)?;
        let readers = (self.runner.unawaited_readers(parent)).filter(|_| concurrently);
        let references = self.catalog().references_to_rows(parent);
        for (table, key) in Vec::from_iter(references.map(|(table, key)| (table.oid, key.clone())))
        {
            // A lock on the referencing table would hold up the readers that are yet to be awaited.
            if readers.is_some() && self.holds_at_snapshot(table, &key).await? {
                continue;
            }
            let message = format!(
                "removing partition \"{}\" violates foreign key constraint \"{}\"",
                old.name, key.name
            );
            let referencing = self.table_now(table)?.name.clone();
            self.put_foreign_key(table, key)
                .await
                .map_err(|mut error| {
                    if error.state == SqlState::FOREIGN_KEY_VIOLATION {
                        error.0.message = message.into();
                        let missing = format!("is not present in table \"{}\"", parent.name);
                        let referenced =
                            format!("is still referenced from table \"{referencing}\"");
                        error.0.detail = error
                            .detail
                            .as_ref()
                            .map(|detail| detail.replace(&missing, &referenced));
                    }
                    error
                })?;
        }
        if let Some(readers) = readers {
            self.runner.await_readers(readers).await?;
            return Err(exec::rerun());
        }
        Ok(())
    }

    /// Records that the index or foreign key `own` of a partition belongs to `of_parent`, that of its parent.
    fn note_attached(&mut self, partition: Oid, own: Oid, of_parent: Oid) -> Result<(), SqlError> {
        let mut table = Arc::unwrap_or_clone(self.table_now(partition)?);
        table.inheritance.attached.push((own, of_parent));
        self.change.put_table(table).map(drop)
    }

    /// Attaches an equivalent index of a partition to `index` of its parent, or else builds one.
    pub(crate) async fn inherit_index(
        &mut self,
        partition: Oid,
        parent: &TableDesc,
        index: &IndexDesc,
    ) -> Result<(), SqlError> {
        let table = self.table_now(partition)?;
        let wanted = over_columns_of(&table, parent, index)?;
        let existing = table.indexes.iter().find(|own| {
            is_equivalent(self, &table, own, &wanted)
                && table.is_valid_index(own)
                && table.inheritance.attached_to(own.oid).is_none()
                && (own.constraint.is_some() || index.constraint.is_none())
        });
        if let Some(own) = existing {
            return self.note_attached(partition, own.oid, index.oid);
        }
        if let Some(constraint) = key_constraint(parent, index) {
            self.add_constraint(&table, &constraint).await?;
        } else {
            let mut new = TableDesc::clone(&table);
            let copy = self.copy_of_index(&mut new, parent, index, false).await?;
            self.publish_index(&table, new, copy).await?;
        }
        let own = self
            .table_now(partition)?
            .indexes
            .last()
            .map_or(Oid::INVALID, |own| own.oid);
        self.note_attached(partition, own, index.oid)
    }

    /// Attaches an equal foreign key of a partition to `key` of its parent, or else adds one.
    pub(crate) async fn inherit_foreign_key(
        &mut self,
        partition: Oid,
        parent: &TableDesc,
        key: &ForeignKeyDesc,
    ) -> Result<(), SqlError> {
        let table = self.table_now(partition)?;
        let like = |oid, name: &str| ForeignKeyDesc {
            oid,
            name: name.to_owned(),
            columns: table.positions_like(parent, &key.columns),
            delete_sets: table.positions_like(parent, &key.delete_sets),
            ..key.clone()
        };
        let mut unattached = table
            .foreign_keys
            .iter()
            .filter(|own| table.inheritance.attached_to(own.oid).is_none());
        if let Some(own) = unattached.find(|own| **own == like(own.oid, &own.name)) {
            return self.note_attached(partition, own.oid, key.oid);
        }
        let taken = names::constraint_names(&table);
        let name = match taken.contains(&key.name.as_str()) {
            true => names::choose(&table.name, None, "fkey", |name| taken.contains(&name)),
            false => key.name.clone(),
        };
        let oid = self.new_oid().await?;
        self.put_foreign_key(partition, like(oid, &name)).await?;
        self.note_attached(partition, oid, key.oid)
    }

    /// ALTER INDEX ... ATTACH PARTITION.
    fn attach_index(
        &mut self,
        parent: &TableDesc,
        index: &IndexDesc,
        name: &Name,
    ) -> Result<(), SqlError> {
        if !parent.is_partitioned() {
            return Err(wrong_type(format!(
                "\"{}\" is not a partitioned index",
                index.name
            )));
        }
        let (table, own) = match self
            .find(name)?
            .ok_or_else(|| self.missing("relation", name))?
        {
            Relation::Index(table, own) => (table, own),
            other => {
                let message = format!("\"{}\" is not an index", other.name());
                return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
        };
        let (links, invalid, unready) = (
            &table.inheritance,
            SqlState::INVALID_OBJECT_DEFINITION,
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        );
        let (state, detail) = if links.attached_to(own.oid) == Some(index.oid) {
            return Ok(());
        } else if links.attached_under(index.oid).is_some() {
            (
                unready,
                format!(
                    "Another index is already attached for partition \"{}\".",
                    table.name
                ),
            )
        } else if links.attached_to(own.oid).is_some() {
            (
                unready,
                format!(
                    "Index \"{}\" is already attached to another index.",
                    own.name
                ),
            )
        } else if !parent.inheritance.children.contains(&table.oid) {
            (
                unready,
                format!(
                    "Index \"{}\" is not an index on any partition of table \"{}\".",
                    own.name, parent.name
                ),
            )
        } else if !is_equivalent(self, &table, &own, &over_columns_of(&table, parent, index)?) {
            (invalid, "The index definitions do not match.".to_owned())
        } else if index.constraint.is_some() && own.constraint.is_none() {
            (
                invalid,
                format!(
                    "The index \"{}\" belongs to a constraint in table \"{}\" but no constraint exists for index \"{}\".",
                    index.name, parent.name, own.name
                ),
            )
        } else {
            self.note_attached(table.oid, own.oid, index.oid)?;
            return self.validate_complete_indexes(parent.oid, index.oid);
        };
        let message = format!(
            "cannot attach index \"{}\" as a partition of index \"{}\"",
            own.name, index.name
        );
        Err(SqlError::new(state, message).with_detail(detail))
    }

    /// Marks an index as valid once each partition has a valid one for it, and likewise those above it.
    fn validate_complete_indexes(&mut self, table: Oid, index: Oid) -> Result<(), SqlError> {
        let mut next = Some((table, index));
        while let Some((table, index)) = next {
            let mut table = Arc::unwrap_or_clone(self.table_now(table)?);
            let is_complete = self.catalog().children_of(&table).all(|partition| {
                let links = &partition.inheritance;
                links
                    .attached_under(index)
                    .is_some_and(|own| !links.invalid_indexes.contains(&own))
            });
            if !is_complete {
                break;
            }
            let links = &mut table.inheritance;
            links.invalid_indexes.retain(|oid| *oid != index);
            next = links.parents.first().copied().zip(links.attached_to(index));
            self.change.put_table(table)?;
        }
        Ok(())
    }
}

/// Fails if a partitioned table has a check that its partitions would not get.
pub(crate) fn check_all_inherited(table: &TableDesc) -> Result<(), SqlError> {
    if table.is_partitioned() && !table.inheritance.no_inherit_checks.is_empty() {
        return Err(invalid_table(format!(
            "cannot add NO INHERIT constraint to partitioned table \"{}\"",
            table.name
        )));
    }
    Ok(())
}
