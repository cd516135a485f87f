//! DROP, including dependent objects.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{
    ColumnDesc, INFORMATION_SCHEMA, PG_CATALOG, PG_TOAST, PONTOON_INTERNAL, Relation, SequenceDesc,
    TableDesc,
};
use pontoon_catalog::names;
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::stored_sql::named_relations::uses_sequence;
use pontoon_parse::statement::{Drop, Name, ObjectKind};
use pontoon_types::Oid;

use super::execute::Ddl;

/// The error of a DROP without CASCADE. `dependents` has each object that remains, and what it depends on.
fn still_needed(
    dropped: &str,
    dependents: impl IntoIterator<Item = (impl Display, impl Display)>,
) -> SqlError {
    let message = format!("cannot drop {dropped} because other objects depend on it");
    with_dependents(message, dependents)
}

/// The error for a DROP, without CASCADE, of one or more objects. `dependents` has pairs such as ("view v",
/// "table t"): an object and what it depends on.
pub(super) fn refuse_drop(dropped: &[String], dependents: Vec<(String, String)>) -> SqlError {
    let several = "cannot drop desired object(s) because other objects depend on them";
    match dropped {
        [one] => still_needed(one, dependents),
        _ => with_dependents(several.to_owned(), dependents),
    }
}

fn with_dependents(
    message: String,
    dependents: impl IntoIterator<Item = (impl Display, impl Display)>,
) -> SqlError {
    let lines = dependents.into_iter();
    let lines: Vec<_> = lines
        .map(|(what, on)| format!("{what} depends on {on}"))
        .collect();
    SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_detail(lines.join("\n"))
        .with_hint("Use DROP ... CASCADE to drop the dependent objects too.")
}

impl Ddl {
    pub(crate) async fn drop(&mut self, drop: &Drop) -> Result<&'static str, SqlError> {
        let (tag, word) = match drop.kind {
            ObjectKind::Table => ("DROP TABLE", "table"),
            ObjectKind::View => ("DROP VIEW", "view"),
            ObjectKind::MaterializedView => ("DROP MATERIALIZED VIEW", "materialized view"),
            ObjectKind::Index => ("DROP INDEX", "index"),
            ObjectKind::Sequence => ("DROP SEQUENCE", "sequence"),
            ObjectKind::Schema => ("DROP SCHEMA", "schema"),
            ObjectKind::Domain => return self.drop_types(drop).await.map(|()| "DROP DOMAIN"),
            ObjectKind::Type => return self.drop_types(drop).await.map(|()| "DROP TYPE"),
            ObjectKind::Collation => {
                return self.drop_collations(drop).await.map(|()| "DROP COLLATION");
            }
            ObjectKind::Extension => {
                return self.drop_extensions(drop).await.map(|()| "DROP EXTENSION");
            }
        };
        if drop.kind == ObjectKind::Schema {
            for name in &drop.names {
                self.drop_schema(name, drop.if_exists, drop.cascade).await?;
            }
            return Ok(tag);
        }
        let mut relations = Vec::with_capacity(drop.names.len());
        for name in &drop.names {
            match self.dropped_relation(name, word, drop.if_exists)? {
                Some(relation)
                    if !relations
                        .iter()
                        .any(|r: &Relation| r.oid() == relation.oid()) =>
                {
                    relations.push(relation);
                }
                _ => {}
            }
        }
        if drop.kind == ObjectKind::Index {
            for relation in relations {
                if let Relation::Index(table, index) = relation {
                    let table = self.table_now(table.oid)?;
                    self.drop_index(&table, &index, drop.cascade).await?;
                }
            }
            return Ok(tag);
        }
        self.drop_relations(&relations, drop.cascade)?;
        Ok(tag)
    }

    /// Resolves a name in DROP to a relation of the kind `word` ("table", "view", ...); `None`, with a
    /// notice, if IF EXISTS skips it.
    fn dropped_relation(
        &mut self,
        name: &Name,
        word: &'static str,
        if_exists: bool,
    ) -> Result<Option<Relation>, SqlError> {
        match self.find(name)? {
            Some(relation) if relation.kind_name() == word => Ok(Some(relation)),
            Some(other) => {
                let (article, kind) = (if word == "index" { "an" } else { "a" }, other.kind_name());
                Err(SqlError::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not {article} {word}", other.name()),
                )
                .with_hint(format!(
                    "Use DROP {} to remove {} {kind}.",
                    kind.to_uppercase(),
                    if kind == "index" { "an" } else { "a" },
                )))
            }
            None => {
                let (schema, relation) = names::split(self.catalog(), name)?;
                if !if_exists {
                    let error = match &schema {
                        Some(_) => self.missing(word, name),
                        None => SqlError::new(
                            if word == "index" {
                                SqlState::UNDEFINED_OBJECT
                            } else {
                                SqlState::UNDEFINED_TABLE
                            },
                            format!("{word} \"{relation}\" does not exist"),
                        ),
                    };
                    return Err(error);
                }
                let message = match schema {
                    Some(schema) if self.catalog().schema_named(&schema).is_none() => {
                        format!("schema \"{schema}\" does not exist, skipping")
                    }
                    _ => format!("{word} \"{relation}\" does not exist, skipping"),
                };
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                Ok(None)
            }
        }
    }

    /// The views that depend directly on `oid`: a relation, or the index of a primary key that lets their
    /// GROUP BY omit the table's other columns.
    pub(crate) fn dependent_views(&self, oid: Oid) -> Vec<Arc<TableDesc>> {
        self.catalog()
            .users_of(oid)
            .filter(|t| t.depends.contains(&oid) && t.oid != oid)
            .map(Arc::clone)
            .collect()
    }

    /// The dependents of the dropped `roots` in discovery order, excluding objects that are dropped anyway.
    /// Returns the lines for messages, each a dependent and what it depends on, as ("view v", "table t"). Also
    /// returns the OIDs of the relations that are dropped with the roots: views, inheriting tables and
    /// partitions. Partitions have no line, so they need no CASCADE.
    fn dependents(&self, roots: &[Relation]) -> (Vec<(String, String)>, Vec<Oid>) {
        let mut dropped_oids: BTreeSet<Oid> = roots.iter().map(Relation::oid).collect();
        let mut queue: Vec<Relation> = roots.to_vec();
        let (mut lines, mut views) = (Vec::new(), Vec::new());
        for root in roots {
            if let Relation::Table(table) = root
                && table.is_partitioned()
            {
                for partition in self.catalog().descendants(table) {
                    if dropped_oids.insert(partition.oid) {
                        views.push(partition.oid);
                        queue.push(Relation::Table(Arc::clone(partition)));
                    }
                }
            }
        }
        let mut i = 0;
        while let Some(relation) = queue.get(i).cloned() {
            i += 1;
            let on = format!("{} {}", relation.kind_name(), self.display_name(&relation));
            if let Relation::Sequence(sequence) = &relation {
                for table in self.catalog().users_of_sequence(sequence) {
                    for (_, column) in table.live_columns() {
                        if !dropped_oids.contains(&table.oid)
                            && uses_sequence(column, sequence, self.catalog())
                        {
                            let shown = self.display_name(&Relation::Table(Arc::clone(table)));
                            lines.push((
                                format!(
                                    "default value for column {} of {} {shown}",
                                    column.name,
                                    if table.view.is_some() {
                                        "view"
                                    } else {
                                        "table"
                                    }
                                ),
                                on.clone(),
                            ));
                        }
                    }
                }
            }
            if let Relation::Table(table) = &relation {
                queue.extend(
                    self.owned_sequences(table.oid)
                        .into_iter()
                        .map(Relation::Sequence),
                );
                for (child, key) in self.catalog().references_to_rows(table) {
                    let is_listed_above =
                        key.parent != table.oid && dropped_oids.contains(&key.parent);
                    let is_own = child.inheritance.attached_to(key.oid).is_none();
                    if !dropped_oids.contains(&child.oid) && is_own && !is_listed_above {
                        lines.push((self.constraint_text(child, &key.name), on.clone()));
                    }
                }
            }
            for (table, holder) in self.catalog().holders_using(relation.oid()) {
                if !dropped_oids.contains(&table.oid) {
                    lines.push((self.holder_text(table, &holder), on.clone()));
                }
            }
            for view in self.views_and_children(&relation) {
                if dropped_oids.insert(view.oid()) {
                    lines.push((
                        format!("{} {}", view.kind_name(), self.display_name(&view)),
                        on.clone(),
                    ));
                    views.push(view.oid());
                    queue.push(view);
                }
            }
        }
        self.add_value_dependents(&queue, &mut lines);
        (lines, views)
    }

    /// Adds the lines for what uses the row type of a dropped relation, or has its OID in a constant.
    fn add_value_dependents(&self, dropped: &[Relation], lines: &mut Vec<(String, String)>) {
        let oids = dropped.iter().map(Relation::oid);
        let used = BTreeSet::from_iter(oids.clone().filter_map(Oid::row_type).chain(oids));
        if used.iter().any(|oid| self.is_type_used(*oid)) {
            let mut more = self.type_dependents(&used, None);
            more.retain(|(what, _)| lines.iter().all(|(listed, _)| listed != what));
            lines.append(&mut more);
        }
    }

    fn views_and_children(&self, relation: &Relation) -> Vec<Relation> {
        let views = self
            .dependent_views(relation.oid())
            .into_iter()
            .map(Relation::View);
        let table = self.catalog().tables.get(&relation.oid());
        let children = table
            .into_iter()
            .flat_map(|table| self.catalog().children_of(table));
        children
            .cloned()
            .map(Relation::Table)
            .chain(views)
            .collect()
    }

    pub(crate) fn drop_relations(
        &mut self,
        roots: &[Relation],
        cascade: bool,
    ) -> Result<(), SqlError> {
        self.drop_relations_before(roots, &BTreeSet::new(), cascade)
    }

    /// [`Self::drop_relations`] in a statement that drops the types and functions `later` too, so that they may depend
    /// on the relations.
    pub(crate) fn drop_relations_before(
        &mut self,
        roots: &[Relation],
        later: &BTreeSet<Oid>,
        cascade: bool,
    ) -> Result<(), SqlError> {
        for root in roots {
            if let Relation::Sequence(sequence) = root
                && let Some((table, position)) = sequence.owned_by
                && let Some(table) = self.catalog().tables.get(&table)
                && let Some(column) = table.columns.get(position)
                && column.identity.is_some()
                && column.sequence == Some(sequence.oid)
            {
                return Err(SqlError::new(
                    SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!(
                        "cannot drop sequence {} because column {} of table {} requires it",
                        sequence.name, column.name, table.name
                    ),
                )
                .with_hint(format!(
                    "You can drop column {} of table {} instead.",
                    column.name, table.name
                )));
            }
        }
        let (mut lines, views) = self.dependents(roots);
        let later = BTreeSet::from_iter(later.iter().map(|oid| self.type_text(*oid)));
        lines.retain(|(what, _)| !later.contains(what));
        if !lines.is_empty() && !cascade {
            let dropped: Vec<_> = roots
                .iter()
                .map(|root| format!("{} {}", root.kind_name(), self.display_name(root)))
                .collect();
            return Err(refuse_drop(&dropped, lines));
        }
        self.cascade_notice(lines.iter().map(|(what, _)| what.clone()).collect());
        for view in views {
            self.remove_relation(view)?;
        }
        for root in roots {
            self.remove_relation(root.oid())?;
        }
        Ok(())
    }

    /// Describes a constraint for dependency messages.
    pub(crate) fn constraint_text(&self, table: &Arc<TableDesc>, name: &str) -> String {
        let table = self.display_name(&Relation::Table(Arc::clone(table)));
        format!("constraint {name} on table {table}")
    }

    /// Drops `views`, or fails without `cascade`. `part` names what they depend on in the error, such as
    /// "column a of table t".
    pub(crate) fn drop_views_of(
        &mut self,
        part: &str,
        views: &[Arc<TableDesc>],
        cascade: bool,
    ) -> Result<(), SqlError> {
        if views.is_empty() {
            return Ok(());
        }
        if !cascade {
            let named = |view: &Arc<TableDesc>| (format!("view {}", view.name), part);
            return Err(still_needed(part, views.iter().map(named)));
        }
        let oids: Vec<Oid> = views.iter().map(|view| view.oid).collect();
        self.drop_cascaded(&oids)
    }

    /// Drops the foreign keys that reference `parent` and satisfy `depends`, or fails without `cascade`. The
    /// error reads "cannot drop `dropped`" and, for each foreign key, "... depends on `on`".
    pub(crate) fn drop_references(
        &mut self,
        parent: &TableDesc,
        (dropped, on): (&str, &str),
        cascade: bool,
        depends: impl Fn(&ForeignKeyDesc) -> bool,
    ) -> Result<(), SqlError> {
        let (keys, lines): (Vec<_>, Vec<_>) = self
            .catalog()
            .references_to(parent)
            .filter(|(_, key)| depends(key))
            .map(|(child, key)| ((child.oid, key.oid), self.constraint_text(child, &key.name)))
            .unzip();
        if !keys.is_empty() && !cascade {
            return Err(still_needed(dropped, lines.iter().map(|key| (key, on))));
        }
        self.cascade_notice(lines);
        keys.into_iter()
            .try_for_each(|(child, key)| self.remove_foreign_key(child, key))
    }

    /// Drops the sequences that a column owns, or fails without `cascade` if other objects use them.
    pub(super) fn drop_sequences_of_column(
        &mut self,
        table: &TableDesc,
        position: usize,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let mut owned = self.owned_sequences(table.oid);
        owned.retain(|sequence| sequence.owned_by == Some((table.oid, position)));
        let mut new = TableDesc::clone(table);
        let Some(column) = new.columns.get_mut(position).filter(|_| !owned.is_empty()) else {
            return Ok(());
        };
        (column.default, column.identity, column.sequence) = (None, None, None);
        let dropped = format!("column {} of table {}", column.name, table.name);
        let name = column.name.clone();
        self.change.put_table(new)?;
        // The descendants have inherited the default.
        for below in self.with_descendants(table.oid)?.iter().skip(1) {
            let mut below = TableDesc::clone(below);
            let is_owned = |column: &ColumnDesc| {
                owned
                    .iter()
                    .any(|sequence| Some(sequence.oid) == column.sequence)
            };
            if let Some(column) = below
                .columns
                .iter_mut()
                .find(|c| c.name == name && is_owned(c))
            {
                (column.default, column.sequence) = (None, None);
                self.change.put_table(below)?;
            }
        }
        let owned: Vec<_> = owned.into_iter().map(Relation::Sequence).collect();
        let (dependents, _) = self.dependents(&owned);
        if !dependents.is_empty() && !cascade {
            return Err(still_needed(&dropped, dependents));
        }
        self.drop_relations(&owned, true)
    }

    /// Adds the notice "drop cascades to ..." for the objects that `what` describes, if any.
    pub(super) fn cascade_notice(&mut self, what: Vec<String>) {
        match what.as_slice() {
            [] => {}
            [one] => {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("drop cascades to {one}"),
                );
            }
            many => {
                let detail: Vec<String> = many
                    .iter()
                    .map(|w| format!("drop cascades to {w}"))
                    .collect();
                let notice = SqlError::notice(
                    pontoon_base::error::Severity::Notice,
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("drop cascades to {} other objects", many.len()),
                )
                .with_detail(detail.join("\n"));
                self.notices.push(notice);
            }
        }
    }

    /// Drops views that a cascade reached, with the views on them.
    pub(crate) fn drop_cascaded(&mut self, oids: &[Oid]) -> Result<(), SqlError> {
        let roots: Vec<Relation> = oids
            .iter()
            .filter_map(|oid| self.catalog().relation(*oid))
            .collect();
        let mut what: Vec<String> = roots
            .iter()
            .map(|r| format!("{} {}", r.kind_name(), self.display_name(r)))
            .collect();
        let (lines, views) = self.dependents(&roots);
        what.extend(lines.into_iter().map(|(line, _)| line));
        self.cascade_notice(what);
        for oid in views.into_iter().chain(oids.iter().copied()) {
            self.remove_relation(oid)?;
        }
        Ok(())
    }

    /// Removes a table or view with the sequences that it owns and the foreign keys that refer to it, or a
    /// sequence with the defaults that use it. Also removes the policies and rules that use it.
    fn remove_relation(&mut self, oid: Oid) -> Result<(), SqlError> {
        self.remove_holders_using(oid)?;
        self.remove_triggers_from(oid)?;
        match self.catalog().relation(oid) {
            Some(Relation::Table(table) | Relation::View(table) | Relation::Composite(table)) => {
                self.check_nothing_deferred(&table, "DROP TABLE")?;
                let references = self.catalog().references_to_rows(&table);
                let references: Vec<_> = references
                    .map(|(child, key)| (child.oid, key.oid))
                    .collect();
                for (child, key) in references {
                    self.remove_foreign_key(child, key)?;
                }
                self.change.remove_table(&table)?;
                for sequence in self.owned_sequences(oid) {
                    self.remove_relation(sequence.oid)?;
                }
                Ok(())
            }
            Some(Relation::Sequence(sequence)) => {
                self.change_defaults_of(sequence.oid, |column, _| {
                    column.sequence.take_if(|own| *own == sequence.oid);
                    column.default = None;
                })?;
                self.change.remove_sequence(&sequence)
            }
            _ => Ok(()),
        }
    }

    /// The sequences that the columns of a table own.
    pub(super) fn owned_sequences(&self, table: Oid) -> Vec<Arc<SequenceDesc>> {
        self.catalog().sequences_owned_by(table).cloned().collect()
    }

    async fn drop_schema(
        &mut self,
        name: &Name,
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let shown = names::parts(name).join(".");
        let Some(schema) = self.catalog().schema_named(&shown) else {
            let message = format!("schema \"{shown}\" does not exist");
            if if_exists {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{message}, skipping"),
                );
                return Ok(());
            }
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
        };
        if matches!(
            schema,
            PG_CATALOG | INFORMATION_SCHEMA | PG_TOAST | PONTOON_INTERNAL | TEMPORARY
        ) {
            return Err(SqlError::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop schema {shown} because it is required by the database system"),
            ));
        }
        self.drop_contents(schema, &shown, cascade).await?;
        self.change.remove_schema(schema)
    }

    /// Drops the objects of a schema, or fails without `cascade` if it has any.
    async fn drop_contents(
        &mut self,
        schema: Oid,
        shown: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let tables = catalog
            .tables
            .values()
            .filter(|t| t.schema == schema)
            .map(|t| t.oid);
        // A sequence that a table of this schema owns is dropped with that table.
        let is_inside = |(table, _)| {
            catalog
                .tables
                .get(&table)
                .is_some_and(|t| t.schema == schema)
        };
        let sequences = catalog
            .sequences
            .values()
            .filter(|s| s.schema == schema && !s.owned_by.is_some_and(is_inside));
        let contained = tables.chain(sequences.map(|s| s.oid));
        let contained: Vec<Relation> = contained.filter_map(|oid| catalog.relation(oid)).collect();
        let types = catalog.types.values().filter(|ty| ty.schema == schema);
        let extensions = catalog.extensions.values().filter(|x| x.schema == schema);
        let functions = catalog.functions.values().filter(|f| f.schema == schema);
        let types: BTreeSet<Oid> = types
            .map(|ty| ty.oid)
            .chain(extensions.map(|x| x.oid))
            .chain(functions.map(|f| f.oid))
            .chain(
                catalog
                    .collations
                    .values()
                    .filter(|c| c.schema == schema)
                    .map(|c| c.oid),
            )
            .collect();
        let (mut lines, views) = self.dependents(&contained);
        lines.extend(self.type_dependents(&types, Some(schema)));
        let mut own: Vec<String> = types.iter().map(|ty| self.type_text(*ty)).collect();
        own.extend(
            contained
                .iter()
                .map(|r| format!("{} {}", r.kind_name(), self.display_name(r))),
        );
        if !own.is_empty() && !cascade {
            let dropped = format!("schema {shown}");
            let own = own.into_iter().map(|what| (what, dropped.clone()));
            return Err(still_needed(&dropped, own.chain(lines)));
        }
        self.cascade_notice(
            own.into_iter()
                .chain(lines.into_iter().map(|(w, _)| w))
                .collect(),
        );
        for oid in views.into_iter().chain(contained.iter().map(Relation::oid)) {
            self.remove_relation(oid)?;
        }
        self.remove_types(&types).await?;
        Ok(())
    }
}
