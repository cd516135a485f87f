//! CREATE TABLE, and the construction of columns, which ALTER TABLE, CREATE TABLE AS and views share.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_bind::expressions::collation::is_collatable;
use pontoon_bind::resolve_with_domain;
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::desc::{
    ColumnDesc, Identity, IndexDesc, IndexKind, Relation, RelationKind, SequenceDesc, TableDesc,
};
use pontoon_catalog::names;
use pontoon_catalog::relations::inheritance::PartitionBound;
use pontoon_catalog::relations::temporary::storage_id;
use pontoon_catalog::relations::tuning::{ColumnTuning, TableTuning};
use pontoon_parse::statement::{
    ColumnDef, Constraint, ConstraintKind, CreateTable, Deferral, IdentityDef, LikeClause,
    SequenceOptions, TableElement,
};
use pontoon_types::defined::domain::base_of;
use pontoon_types::registry::registry;
use pontoon_types::{NoUserTypes, Oid, PgType, Representation, format_type};
use sqlparser::ast;

use super::expression::serial_default;
use super::options;
use super::temporary::on_commit_in;
use crate::change::{choose_relation_name, creation_target};
use crate::execute::Ddl;
use crate::hierarchy::partition::{
    check_all_inherited, check_partitioned_index, check_persistence,
};

/// Maximum number of columns in a table.
const COLUMNS_MAX: usize = 1_600;
/// Names of PostgreSQL's system columns.
pub(crate) const SYSTEM_COLUMNS: &[&str] = &["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// A sequence to create for a new serial or identity column.
pub(crate) struct WantedSequence {
    /// The column's position in the table.
    pub(crate) column: usize,
    pub(crate) options: SequenceOptions,
    pub(crate) ty: Oid,
    /// `None` for a serial column.
    pub(crate) identity: Option<Identity>,
}

pub(crate) fn duplicate_column(name: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_COLUMN,
        format!("column \"{name}\" specified more than once"),
    )
}

/// Fails with `42701` for the name of an existing column or of a system column.
pub(crate) fn check_column_name(columns: &[ColumnDesc], name: &ast::Ident) -> Result<(), SqlError> {
    if columns
        .iter()
        .any(|c| !c.dropped && c.attnum != 0 && c.name == name.value)
    {
        return Err(duplicate_column(&name.value));
    }
    if SYSTEM_COLUMNS.contains(&name.value.as_str()) {
        return Err(SqlError::new(
            SqlState::DUPLICATE_COLUMN,
            format!(
                "column name \"{}\" conflicts with a system column name",
                name.value
            ),
        ));
    }
    Ok(())
}

/// Refuses types that no column can have.
pub(crate) fn check_column_type(name: &str, ty: PgType) -> Result<(), SqlError> {
    let info = registry().type_info(ty.oid);
    if info.is_none_or(|i| i.kind == 'p') {
        return Err(SqlError::new(
            SqlState::INVALID_TABLE_DEFINITION,
            format!(
                "column \"{name}\" has pseudo-type {}",
                format_type(ty, &NoUserTypes)
            ),
        ));
    }
    if Representation::of_column(ty.oid).is_none() {
        return Err(SqlError::unsupported(format!(
            "a column of type {}",
            format_type(ty, &NoUserTypes)
        )));
    }
    Ok(())
}

pub(crate) fn check_column_count(count: usize) -> Result<(), SqlError> {
    if count > COLUMNS_MAX {
        return Err(SqlError::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("tables can have at most {COLUMNS_MAX} columns"),
        ));
    }
    Ok(())
}

/// Refuses clauses of a column definition that exclude each other.
fn check_clause_conflicts(def: &ColumnDef, table: &str) -> Result<(), SqlError> {
    let (name, is_identity) = (&def.name.value, def.identity.is_some());
    let conflict = |a: &str, b: &str| {
        SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("both {a} and {b} specified for column \"{name}\" of table \"{table}\""),
        )
    };
    match (
        def.default.is_some() || def.serial,
        is_identity,
        def.generated.is_some(),
    ) {
        (true, true, _) => return Err(conflict("default", "identity")),
        (true, _, true) => return Err(conflict("default", "generation expression")),
        (_, true, true) => return Err(conflict("identity", "generation expression")),
        _ => {}
    }
    if def.not_null == Some(false) && (def.serial || is_identity) {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!(
                "conflicting NULL/NOT NULL declarations for column \"{name}\" of table \
                     \"{table}\""
            ),
        ));
    }
    Ok(())
}

/// The attnum of an appended column; those of dropped columns are not reused.
pub(crate) fn next_attnum(columns: &[ColumnDesc]) -> Result<i16, SqlError> {
    let last = columns.iter().map(|c| c.attnum).max().unwrap_or(0);
    let next = last.saturating_add(1);
    check_column_count(usize::try_from(next).unwrap_or(0))?;
    Ok(next)
}

/// The hidden key column of a table whose rows are not stored by a primary key. Attnum 0 identifies it.
pub(crate) fn row_id_column() -> ColumnDesc {
    ColumnDesc {
        not_null: true,
        ..ColumnDesc::plain(0, "row id", PgType::new(Oid::INT8))
    }
}

/// The columns of a table or view defined by a query; `names` override the query's column names.
pub(crate) fn query_columns(
    output: &[OutputColumn],
    names: &[ast::Ident],
    kind: RelationKind,
) -> Result<Vec<ColumnDesc>, SqlError> {
    if kind == RelationKind::Table {
        check_column_count(output.len())?;
    }
    let mut columns: Vec<ColumnDesc> = Vec::with_capacity(output.len() + 1);
    for (i, output_column) in output.iter().enumerate() {
        let name = names.get(i).map_or_else(
            || output_column.name.to_string(),
            |ident| ident.value.clone(),
        );
        let ty = if output_column.ty.oid == Oid::UNKNOWN {
            PgType::new(Oid::TEXT)
        } else {
            output_column.ty.declared()
        };
        if kind == RelationKind::Table {
            check_column_type(&name, ty)?;
        }
        if columns.iter().any(|c| c.name == name) {
            return Err(duplicate_column(&name));
        }
        let attnum = i16::try_from(i + 1).map_err(|_| {
            let what = match kind {
                RelationKind::Table | RelationKind::Composite => "tables",
                RelationKind::View => "views",
            };
            SqlError::new(
                SqlState::TOO_MANY_COLUMNS,
                format!("{what} can have at most 1600 columns"),
            )
        })?;
        columns.push(ColumnDesc::plain(attnum, name, ty));
    }
    Ok(columns)
}

impl Ddl {
    pub(crate) async fn create_table(
        &mut self,
        create: &CreateTable,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE TABLE";
        let (schema, schema_name, name) =
            creation_target(self.catalog(), self.search_path(), &create.name)?;
        if self.change.relation_in(schema, &name).is_some() {
            if create.if_not_exists {
                self.notice(
                    SqlState::DUPLICATE_TABLE,
                    format!("relation \"{name}\" already exists, skipping"),
                );
                return Ok(TAG);
            }
            self.change.check_free(schema, &name)?;
        }
        let oid = self.new_oid().await?;
        let mut table = TableDesc {
            oid,
            name,
            schema,
            schema_name,
            kind: RelationKind::Table,
            storage: storage_id(schema, oid),
            on_commit: on_commit_in(schema, create.on_commit)?,
            tuning: TableTuning::new(create.is_unlogged),
            next_index: 2, // Index 1 holds the rows.
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Relation),
            comment: None,
            options: options::of_new_table(&create.options)?,
            ..TableDesc::default()
        };
        let parents = self.parents_of_new(&table, create)?;
        let mut constraints = self.define_columns(&mut table, create, &parents).await?;
        let mut bound = None;
        if let (Some(clause), Some(parent)) = (&create.bound, parents.first()) {
            bound = Some((
                parent.oid,
                self.partition_bound(parent, &table.name, clause)?,
            ));
            // The rows of a partition are stored by its parent's primary key.
            constraints.extend(
                parent
                    .primary_key()
                    .and_then(|key| key_constraint(parent, key)),
            );
        }
        if let Some(by) = &create.partition_by {
            table.inheritance.key = Some(self.partition_key(&table, by)?);
        }
        self.add_initial_constraints(&mut table, &constraints)
            .await?;
        self.inherit_checks(&mut table, &parents).await?;
        self.copy_indexes(&mut table, &create.elements).await?;
        check_all_inherited(&table)?;
        table
            .indexes
            .iter()
            .try_for_each(|index| check_partitioned_index(&table, index))?;
        self.put_new_table(table, &parents, bound).await?;
        for constraint in &constraints {
            if let ConstraintKind::ForeignKey(def) = &constraint.kind {
                self.add_foreign_key(oid, constraint, def, false).await?;
            }
        }
        for element in &create.elements {
            if let TableElement::Like(
                like @ LikeClause {
                    statistics: true, ..
                },
            ) = element
            {
                let source = self.like_source(like)?;
                Box::pin(self.copy_statistics(&source, oid, like.comments)).await?;
            }
        }
        self.warn_if_unplaceable(&*self.table_now(oid)?);
        Ok(TAG)
    }

    /// The tables of INHERITS or PARTITION OF.
    fn parents_of_new(
        &self,
        table: &TableDesc,
        create: &CreateTable,
    ) -> Result<Vec<Arc<TableDesc>>, SqlError> {
        if let (Some(option), Some(_)) = (
            create.options.iter().find(|o| o.name != "oids"),
            &create.partition_by,
        ) {
            return Err(options::invalid(format!(
                "unrecognized parameter \"{}\"",
                option.name
            )));
        }
        match (
            create.parents.as_slice(),
            &create.bound,
            &create.partition_by,
        ) {
            ([name], Some(_), _) => {
                let parent = self.parent_named(name)?;
                check_persistence(table, &parent, "create")?;
                Ok(vec![parent])
            }
            ([_, ..], None, Some(_)) => Err(SqlError::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                "cannot create partitioned table as inheritance child",
            )),
            (names, ..) => self.inherited_tables(table, names),
        }
    }

    /// Writes a new table with its links. `bound` has the parent and the bound of a partition.
    async fn put_new_table(
        &mut self,
        table: TableDesc,
        parents: &[Arc<TableDesc>],
        bound: Option<(Oid, PartitionBound)>,
    ) -> Result<(), SqlError> {
        if let Some((parent, bound)) = bound {
            return Box::pin(self.attach(table, parent, bound)).await;
        }
        let oid = self.change.put_table(table)?.oid;
        for parent in parents {
            self.link(Arc::unwrap_or_clone(self.table_now(oid)?), parent.oid)?;
        }
        Ok(())
    }

    /// Gives a new table its own and its inherited columns, and their sequences. Returns the constraints of the
    /// statement.
    async fn define_columns(
        &mut self,
        table: &mut TableDesc,
        create: &CreateTable,
        parents: &[Arc<TableDesc>],
    ) -> Result<Vec<Constraint>, SqlError> {
        let (mut constraints, mut wanted, mut defs) =
            (Vec::new(), Vec::new(), Vec::<&ColumnDef>::new());
        let (mut late_defaults, mut not_null) = (Vec::new(), Vec::new());
        let has_given_columns = create.bound.is_some() || create.of_type.is_some();
        if let Some(name) = &create.of_type {
            self.define_typed(table, name)?;
        }
        for element in &create.elements {
            match element {
                TableElement::Column(def) if has_given_columns => {
                    if defs.iter().any(|other| other.name.value == def.name.value) {
                        return Err(duplicate_column(&def.name.value));
                    }
                    defs.push(def);
                    constraints.extend(def.constraints.iter().cloned());
                }
                TableElement::Column(def) => {
                    let mut column = self
                        .initial_column(table, def, &mut wanted, &mut late_defaults)
                        .await?;
                    // A placeholder until bound below, so that a use by another generated column is refused.
                    column.generated = def.generated.as_ref().map(|_| String::new());
                    column.tuning.is_virtual = def.is_virtual;
                    table.columns.push(column);
                    defs.push(def);
                    constraints.extend(def.constraints.iter().cloned());
                }
                TableElement::Constraint(constraint) => constraints.push(constraint.clone()),
                TableElement::NotNull(column, name) => not_null.push((column.value.as_str(), name)),
                TableElement::Like(like) => {
                    self.like(table, like, &mut wanted, &mut constraints)?;
                }
            }
        }
        if !parents.is_empty() {
            self.inherit_columns(table, parents, &mut wanted)?;
        }
        for (name, constraint) in not_null {
            let column = table.columns.iter_mut().find(|column| column.name == name);
            let missing = || {
                SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!(
                        "column \"{name}\" of relation \"{}\" does not exist",
                        table.name
                    ),
                )
            };
            let column = column.ok_or_else(missing)?;
            column.not_null = true;
            column.tuning.not_null_name = constraint.as_ref().map(|own| own.value.clone());
        }
        for def in defs {
            if has_given_columns {
                self.set_column_options(table, def)?;
            } else if let Some(expr) = &def.generated
                && let Some(position) = table.position_of(&def.name.value)
            {
                let text = self.bind_generated(expr, &table.name, position, &table.columns)?;
                if let Some(column) = table.columns.get_mut(position) {
                    column.generated = Some(text);
                }
            }
        }
        self.add_sequences(table, wanted).await?;
        for def in late_defaults {
            self.with_table_visible(&table.clone(), |ddl| ddl.set_column_options(table, def))?;
        }
        Ok(constraints)
    }

    /// [`Self::new_column`] for a new table. A default that names a missing relation may mean that table or one of its
    /// sequences, so it is left out and its column is appended to `late_defaults`.
    async fn initial_column<'d>(
        &mut self,
        table: &TableDesc,
        def: &'d ColumnDef,
        wanted: &mut Vec<WantedSequence>,
        late_defaults: &mut Vec<&'d ColumnDef>,
    ) -> Result<ColumnDesc, SqlError> {
        let (name, columns) = (&table.name, &table.columns);
        match self.new_column(name, columns, def, wanted).await {
            Err(error) if error.state == SqlState::UNDEFINED_TABLE => late_defaults.push(def),
            other => return other,
        }
        let bare = Box::new(ColumnDef {
            default: None,
            ..def.clone()
        });
        self.new_column(name, columns, &bare, wanted).await
    }

    /// Gives the columns of [`query_columns`] their collations and domains.
    /// `conflict` gives the message for a column whose collations conflict.
    pub(crate) fn inherit_from_query(
        &self,
        columns: &mut [ColumnDesc],
        output: &[OutputColumn],
        conflict: impl Fn(&ColumnDesc) -> String,
    ) -> Result<(), SqlError> {
        for (column, source) in columns.iter_mut().zip(output) {
            column.domain = source
                .domain
                .filter(|domain| base_of(*domain, self) == Some(column.ty));
            if is_collatable(column.ty.oid) {
                column.collation = source
                    .collation
                    .resolved_or(self.catalog(), || conflict(column))?;
            }
        }
        Ok(())
    }

    /// Builds a column from its definition. A sequence that it needs is appended to `wanted`.
    pub(crate) async fn new_column(
        &mut self,
        table: &str,
        columns: &[ColumnDesc],
        def: &ColumnDef,
        wanted: &mut Vec<WantedSequence>,
    ) -> Result<ColumnDesc, SqlError> {
        let name = def.name.value.clone();
        let attnum = next_attnum(columns)?;
        check_column_name(columns, &def.name)?;
        let (ty, domain) = resolve_with_domain(&def.ty, self)?;
        check_column_type(&name, ty)?;
        let collation = self.declared_collation(def.collation.as_ref(), ty, domain)?;
        let is_identity = def.identity.is_some();
        check_clause_conflicts(def, table)?;
        let default = match &def.default {
            Some(expr) => Some(self.bind_default(expr, &name, ty)?.0),
            None => None,
        };
        let default = default.filter(|text| domain.is_some() || !text.eq_ignore_ascii_case("null"));
        let identity = def.identity.as_ref().map(identity_of);
        if def.serial || is_identity {
            if !matches!(domain.unwrap_or(ty.oid), Oid::INT2 | Oid::INT4 | Oid::INT8) {
                return Err(SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "identity column type must be smallint, integer, or bigint",
                ));
            }
            let options = def
                .identity
                .as_ref()
                .map_or_else(SequenceOptions::default, |i| i.options.clone());
            wanted.push(WantedSequence {
                column: columns.len(),
                options,
                ty: ty.oid,
                identity,
            });
        }
        Ok(ColumnDesc {
            attnum,
            name,
            ty,
            not_null: def.not_null == Some(true) || def.serial || is_identity,
            default,
            // Bound when all columns are known.
            generated: None,
            identity,
            sequence: None,
            dropped: false,
            missing: None,
            tuning: ColumnTuning {
                not_null_name: def.not_null_name.as_ref().map(|own| own.value.clone()),
                ..ColumnTuning::default()
            },
            comment: None,
            domain,
            collation,
        })
    }

    /// Creates the sequences of new serial and identity columns.
    pub(crate) async fn add_sequences(
        &mut self,
        table: &mut TableDesc,
        wanted: Vec<WantedSequence>,
    ) -> Result<(), SqlError> {
        for want in wanted {
            let Some(column) = table.columns.get(want.column).map(|c| c.name.clone()) else {
                continue;
            };
            let name = match &want.options.name {
                Some(name) => {
                    let (schema, own) = names::split(self.catalog(), name)?;
                    if let Some(schema) = schema {
                        self.check_creates_in(&schema)?;
                    }
                    own
                }
                None => choose_relation_name(
                    &self.change,
                    table.schema,
                    &table.name,
                    Some(&column),
                    "seq",
                    std::slice::from_ref(&table.name),
                ),
            };
            self.change.check_free(table.schema, &name)?;
            let mut sequence = self
                .new_sequence(
                    table.schema,
                    &table.schema_name,
                    &name,
                    want.ty,
                    &want.options,
                )
                .await?;
            sequence.owned_by = Some((table.oid, want.column));
            sequence.is_unlogged = want.options.is_unlogged.unwrap_or(table.tuning.is_unlogged);
            sequence.grants.change_owner(
                std::mem::replace(&mut sequence.owner, table.owner),
                table.owner,
            );
            let oid = sequence.oid;
            if let Some(column) = table.columns.get_mut(want.column) {
                column.sequence = Some(oid);
                column.identity = want.identity;
                if want.identity.is_none() {
                    column.default = Some(serial_default(oid));
                }
            }
            self.change.put_sequence(sequence)?;
        }
        Ok(())
    }

    pub(crate) fn like_source(&self, like: &LikeClause) -> Result<Arc<TableDesc>, SqlError> {
        match self.find(&like.source)? {
            Some(Relation::View(source) | Relation::Composite(source)) => Ok(source),
            _ => self.table(&like.source),
        }
    }

    /// Appends the columns that a LIKE clause copies, with their identity sequences and constraints.
    fn like(
        &mut self,
        table: &mut TableDesc,
        like: &LikeClause,
        wanted: &mut Vec<WantedSequence>,
        constraints: &mut Vec<Constraint>,
    ) -> Result<(), SqlError> {
        let source = self.like_source(like)?;
        for (_, column) in source.live_columns() {
            let attnum = next_attnum(&table.columns)?;
            check_column_name(&table.columns, &ast::Ident::new(column.name.clone()))?;
            let mut copy = ColumnDesc {
                attnum,
                identity: None,
                sequence: None,
                missing: None,
                tuning: ColumnTuning {
                    is_virtual: column.tuning.is_virtual,
                    storage: column.tuning.storage.filter(|_| like.storage),
                    compression: column.tuning.compression.filter(|_| like.compression),
                    ..ColumnTuning::default()
                },
                ..column.clone()
            };
            if !like.defaults {
                copy.default = None;
            }
            if !like.generated {
                copy.generated = None;
            }
            for sql in copy.default.iter().chain(&copy.generated) {
                self.rights().check_types_in(sql)?;
            }
            if !like.comments {
                copy.comment = None;
            }
            if like.identity
                && let Some(identity) = column.identity
            {
                let sequence = column
                    .sequence
                    .and_then(|oid| self.catalog().sequences.get(&oid));
                wanted.push(WantedSequence {
                    column: table.columns.len(),
                    options: sequence.map(|found| options_of(found)).unwrap_or_default(),
                    ty: column.ty.oid,
                    identity: Some(identity),
                });
            }
            table.columns.push(copy);
        }
        like_constraints(&source, like, constraints)
    }
}

/// Appends the checks and keys that LIKE copies from `source`.
fn like_constraints(
    source: &TableDesc,
    like: &LikeClause,
    constraints: &mut Vec<Constraint>,
) -> Result<(), SqlError> {
    let ident = |name: &str| ast::Ident::with_quote('"', name);
    if like.constraints {
        for check in &source.checks {
            constraints.push(Constraint {
                name: Some(ident(&check.name)),
                kind: ConstraintKind::Check(Box::new(pontoon_parse::stored_expression(
                    &check.expr,
                )?)),
                deferral: Deferral::Never,
                not_valid: false,
                is_unenforced: check.is_unenforced,
                no_inherit: !source.passes_on_check(&check.name),
                options: Vec::new(),
            });
        }
    }
    if like.indexes {
        // `copy_indexes` adds the other indexes.
        constraints.extend(
            source
                .indexes
                .iter()
                .filter_map(|index| key_constraint(source, index)),
        );
    }
    Ok(())
}

/// The unnamed PRIMARY KEY or UNIQUE constraint that defines an index of `source`, if it has one.
pub(crate) fn key_constraint(source: &TableDesc, index: &IndexDesc) -> Option<Constraint> {
    let name = |p: &usize| {
        source
            .columns
            .get(*p)
            .map(|c| ast::Ident::with_quote('"', &c.name))
    };
    let columns = index
        .columns
        .iter()
        .filter_map(|c| name(&c.column))
        .collect();
    let include = index.include.iter().filter_map(name).collect();
    let kind = match index.kind {
        IndexKind::Primary => ConstraintKind::PrimaryKey { columns, include },
        IndexKind::UniqueConstraint => ConstraintKind::Unique {
            columns,
            include,
            nulls_not_distinct: index.nulls_not_distinct,
        },
        IndexKind::Unique | IndexKind::Plain => return None,
    };
    Some(Constraint {
        name: None,
        kind,
        not_valid: false,
        is_unenforced: false,
        no_inherit: false,
        options: Vec::new(),
        deferral: index.deferral,
    })
}

/// The options that define a sequence like this one.
fn options_of(sequence: &SequenceDesc) -> SequenceOptions {
    SequenceOptions {
        start: Some(sequence.start),
        increment: Some(sequence.increment),
        min: Some(Some(sequence.min)),
        max: Some(Some(sequence.max)),
        cache: Some(sequence.cache),
        cycle: Some(sequence.cycle),
        ..SequenceOptions::default()
    }
}

fn identity_of(def: &IdentityDef) -> Identity {
    if def.always {
        Identity::Always
    } else {
        Identity::ByDefault
    }
}
