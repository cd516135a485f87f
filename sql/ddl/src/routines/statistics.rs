//! CREATE and ALTER STATISTICS. An object goes with its table, and with any of its columns.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_kv::Feature;
use pontoon_parse::ddl::function::FunctionSignature;
use pontoon_parse::ddl::statistics::CreateStatistics;
use pontoon_parse::ddl::tuning::TuneColumn;
use pontoon_types::defined::composition::{Composition, StatisticsDesc};
use pontoon_types::format_type::without_typmod;
use pontoon_types::order::compare::is_unordered;
use pontoon_types::{FunctionDesc, Oid};

use crate::alteration::alter::column;
use crate::change::creation_target;
use crate::execute::Ddl;
use crate::tables::tuning::statistics_target;

/// As in PostgreSQL.
const COLUMNS_MAX: usize = 8;
/// No function has these, so statistics objects have their own names.
const PARAMETERS: [Oid; 2] = [Oid::VOID, Oid::REGCLASS];

fn kind_letters(create: &CreateStatistics) -> Result<String, SqlError> {
    let is_known = |name: &&String| StatisticsDesc::KINDS.iter().any(|(own, _)| own == name);
    if let Some(name) = create
        .kinds
        .iter()
        .map(|own| &own.value)
        .find(|name| !is_known(name))
    {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("unrecognized statistics kind \"{name}\""),
        ));
    }
    let is_wanted =
        |name| create.kinds.is_empty() || create.kinds.iter().any(|own| own.value == name);
    Ok(StatisticsDesc::KINDS
        .into_iter()
        .filter_map(|(name, letter)| is_wanted(name).then_some(letter))
        .collect())
}

impl Ddl {
    fn statistics_in(&self, schema: Oid, name: &str) -> Option<&Arc<FunctionDesc>> {
        let mut all = self.catalog().non_routines.values();
        all.find(|own| own.schema == schema && own.name == name && own.as_statistics().is_some())
    }

    pub(super) fn statistics_object(
        &self,
        signature: &FunctionSignature,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let (schema, name) = names::split(self.catalog(), &signature.name)?;
        self.rights().check_qualifier(&signature.name)?;
        let found = match schema {
            Some(schema) => self.statistics_in(self.schema(&schema)?.oid, &name),
            None => names::path_schemas(self.catalog(), self.search_path())
                .find_map(|own| self.statistics_in(own, &name)),
        };
        found.cloned().ok_or_else(|| {
            let shown = names::parts(&signature.name).join(".");
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("statistics object \"{shown}\" does not exist"),
            )
        })
    }

    /// Writes a new, renamed or moved one.
    pub(super) fn put_statistics(&mut self, object: FunctionDesc) -> Result<(), SqlError> {
        self.rights()
            .check_schema(object.schema, Privileges::CREATE)?;
        if self
            .statistics_in(object.schema, &object.name)
            .is_some_and(|other| other.oid != object.oid)
        {
            let mut message = format!("statistics object \"{}\" already exists", object.name);
            let is_new = !self.catalog().functions.contains_key(&object.oid);
            if let Some(schema) = self
                .catalog()
                .schemas
                .get(&object.schema)
                .filter(|_| !is_new)
            {
                message += &format!(" in schema \"{}\"", schema.name);
            }
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        self.change.put(object).map(drop)
    }

    fn sampled_attnums(
        &self,
        table: &TableDesc,
        create: &CreateStatistics,
    ) -> Result<Vec<i16>, SqlError> {
        if create.columns.len() > COLUMNS_MAX {
            let message = format!("cannot have more than {COLUMNS_MAX} columns in statistics");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let positions = create.columns.iter().map(|name| {
            let missing = |_| {
                SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("column \"{}\" does not exist", name.value),
                )
            };
            column(table, name).map_err(missing)
        });
        let (positions, mut attnums) = (positions.collect::<Result<Vec<_>, _>>()?, Vec::new());
        for own in table.columns_at(&positions) {
            self.check_sampled_type(&own.name, own.ty.oid)?;
            attnums.push(own.attnum);
        }
        attnums.sort_unstable();
        if attnums.len() < 2 {
            Err(SqlError::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                "extended statistics require at least 2 columns",
            ))
        } else if attnums.array_windows().any(|[a, b]| a == b) {
            Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                "duplicate column name in statistics definition",
            ))
        } else {
            Ok(attnums)
        }
    }

    /// Fails unless a column of a statistics object may have this type.
    pub(crate) fn check_sampled_type(&self, name: &str, ty: Oid) -> Result<(), SqlError> {
        if !is_unordered(ty) {
            return Ok(());
        }
        let ty = without_typmod(ty, self);
        let message = format!(
            "column \"{name}\" cannot be used in statistics because its type {ty} has no default btree operator class"
        );
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    /// Without a name, it gets one in the schema of its table.
    async fn add_statistics(
        &mut self,
        (table, named): (&TableDesc, Option<(Oid, String)>),
        definition: StatisticsDesc,
        comment: Option<String>,
    ) -> Result<(), SqlError> {
        self.require_feature(Feature::ExtendedStatistics)?;
        let (schema, name) = named.unwrap_or_else(|| {
            let columns = table
                .live_columns()
                .filter(|(_, own)| definition.columns.contains(&own.attnum));
            let columns = names::index_columns(&Vec::from_iter(columns.map(|(_, own)| &*own.name)));
            let is_taken = |name: &str| self.statistics_in(table.schema, name).is_some();
            (
                table.schema,
                names::choose(&table.name, Some(&columns), "stat", is_taken),
            )
        });
        if [schema, table.schema].contains(&TEMPORARY) {
            return Err(SqlError::unsupported("a temporary statistics object"));
        }
        let object = FunctionDesc {
            oid: self.new_oid().await?,
            name,
            schema,
            owner: self.user(),
            comment,
            parameter_types: PARAMETERS.into(),
            parameter_names: vec![String::new(); PARAMETERS.len()],
            result: Oid::VOID,
            composition: Some(Composition::Statistics(definition)),
            ..FunctionDesc::default()
        };
        self.put_statistics(object)
    }

    pub(super) async fn create_statistics(
        &mut self,
        create: &CreateStatistics,
    ) -> Result<(), SqlError> {
        if let Some(Relation::View(view)) = self.find(&create.table)? {
            let message = format!("cannot define statistics for relation \"{}\"", view.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("This operation is not supported for views."));
        }
        let table = self.table(&create.table)?;
        self.rights()
            .check_owner(&Securable::Relation(Arc::clone(&table)))?;
        let target = || creation_target(self.catalog(), self.search_path(), &create.signature.name);
        let named = create
            .signature
            .parameters
            .is_some()
            .then(target)
            .transpose()?;
        let named = named.map(|(schema, _, name)| (schema, name));
        if let Some((schema, name)) = named.as_ref().filter(|_| create.if_not_exists)
            && self.statistics_in(*schema, name).is_some()
        {
            self.notice(
                SqlState::DUPLICATE_OBJECT,
                format!("statistics object \"{name}\" already exists, skipping"),
            );
            return Ok(());
        }
        let definition = StatisticsDesc {
            table: table.oid,
            columns: self.sampled_attnums(&table, create)?,
            kinds: kind_letters(create)?,
            target: None,
        };
        self.add_statistics((&table, named), definition, None).await
    }

    /// INCLUDING STATISTICS, with or without the comments.
    pub(crate) async fn copy_statistics(
        &mut self,
        source: &TableDesc,
        table: Oid,
        has_comments: bool,
    ) -> Result<(), SqlError> {
        let (table, catalog) = (self.table_now(table)?, self.catalog());
        let originals = Vec::from_iter(
            catalog
                .statistics_of(source.oid)
                .map(|(desc, own)| (desc.comment.clone(), own.clone())),
        );
        for (comment, original) in originals.into_iter().filter(|_| table.schema != TEMPORARY) {
            let used = source
                .live_columns()
                .filter(|(_, own)| original.columns.contains(&own.attnum));
            let columns = used.filter_map(|(_, own)| {
                Some(table.columns.get(table.position_of(&own.name)?)?.attnum)
            });
            let mut definition = StatisticsDesc {
                table: table.oid,
                columns: columns.collect(),
                target: None,
                ..original
            };
            definition.columns.sort_unstable();
            self.add_statistics((&table, None), definition, comment.filter(|_| has_comments))
                .await?;
        }
        Ok(())
    }

    pub(super) fn set_target(
        &mut self,
        signature: &FunctionSignature,
        target: i64,
        if_exists: bool,
    ) -> Result<(), SqlError> {
        let mut object = match self.owned_function(signature) {
            Err(error)
                if if_exists
                    && [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME]
                        .contains(&error.state) =>
            {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("{}, skipping", error.message),
                );
                return Ok(());
            }
            other => other?,
        };
        if let Some(Composition::Statistics(own)) = &mut object.composition {
            own.target = statistics_target(&TuneColumn::Statistics(target))?;
        }
        self.change.put(object).map(drop)
    }

    /// Ends a statement: drops the objects whose table or columns are gone.
    pub(crate) fn drop_orphaned_statistics(&mut self) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let is_orphan = |desc: &&Arc<FunctionDesc>| {
            desc.as_statistics()
                .is_some_and(|own| catalog.sampled_columns(own).is_none())
        };
        let orphans = Vec::from_iter(catalog.non_routines.values().filter(is_orphan).cloned());
        orphans
            .iter()
            .try_for_each(|own| self.change.remove(&**own))
    }
}
