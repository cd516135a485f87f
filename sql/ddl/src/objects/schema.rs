//! CREATE SCHEMA, ALTER SCHEMA.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_catalog::desc::{SchemaDesc, SequenceDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::ddl::access::RoleName;
use pontoon_parse::statement::{CreateSchema, SchemaChange};
use pontoon_types::Oid;
use sqlparser::ast::Ident;

use crate::execute::Ddl;

fn check_name(name: &str) -> Result<(), SqlError> {
    if name.starts_with("pg_") {
        return Err(SqlError::new(
            SqlState::RESERVED_NAME,
            format!("unacceptable schema name \"{name}\""),
        )
        .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(())
}

impl Ddl {
    fn check_schema_name_unused(&self, name: &str) -> Result<(), SqlError> {
        match self.catalog().schema_named(name) {
            Some(_) => Err(SqlError::new(
                SqlState::DUPLICATE_SCHEMA,
                format!("schema \"{name}\" already exists"),
            )),
            None => Ok(()),
        }
    }

    pub(crate) async fn create_schema(
        &mut self,
        create: &CreateSchema,
    ) -> Result<&'static str, SqlError> {
        const TAG: &str = "CREATE SCHEMA";
        let owner = self.role(create.owner.as_ref().unwrap_or(&RoleName::Current))?;
        let (owner, name) = (
            owner.oid,
            create.name.as_ref().unwrap_or(&owner.name).clone(),
        );
        self.rights().check_member_of(owner)?;
        check_name(&name)?;
        if let Err(error) = self.check_schema_name_unused(&name) {
            if create.if_not_exists {
                self.notice(
                    SqlState::DUPLICATE_SCHEMA,
                    format!("{}, skipping", error.message),
                );
                return Ok(TAG);
            }
            return Err(error);
        }
        let oid = self.new_oid().await?;
        self.change.put_schema(SchemaDesc {
            oid,
            name: name.clone(),
            owner,
            grants: self
                .catalog()
                .grants_of_new(owner, Oid::INVALID, AclClass::Schema),
            comment: None,
        })?;
        if !create.elements.is_empty() {
            self.runner = self.runner.as_role(owner, self.catalog());
            Box::pin(self.create_elements(&name, &create.elements)).await?;
        }
        Ok(TAG)
    }

    /// Creates the objects of CREATE SCHEMA, kind by kind, with the schema first on the search path.
    async fn create_elements(
        &mut self,
        schema: &String,
        elements: &[SchemaChange],
    ) -> Result<(), SqlError> {
        Arc::make_mut(&mut self.runner.values).search_path = std::iter::once(schema)
            .chain(self.search_path())
            .cloned()
            .collect();
        let mut elements = Vec::from_iter(elements.iter().filter_map(|element| match element {
            SchemaChange::CreateSequence(s) => Some((0, Some(&s.name), element)),
            SchemaChange::CreateTable(s) => Some((1, Some(&s.name), element)),
            SchemaChange::CreateView(s) => Some((2, Some(&s.name), element)),
            SchemaChange::CreateIndex(s) => Some((3, Some(&s.table), element)),
            SchemaChange::Trigger(s) => Some((4, Some(&s.table), element)),
            SchemaChange::Access(_) => Some((5, None, element)),
            _ => None,
        }));
        elements.sort_by_key(|(rank, ..)| *rank);
        for (_, name, element) in elements {
            let parts = name
                .map(|name| names::split(self.catalog(), name))
                .transpose()?;
            if let Some(other) = parts.and_then(|(own, _)| own).filter(|own| own != schema) {
                let message = format!(
                    "CREATE specifies a schema ({other}) different from the one being created ({schema})"
                );
                return Err(SqlError::new(SqlState::INVALID_SCHEMA_DEFINITION, message));
            }
            self.authorize(element)?;
            match element {
                SchemaChange::Access(s) => self.change_access(s).await.map(|()| "GRANT")?,
                SchemaChange::CreateSequence(s) => self.create_sequence(s).await?,
                SchemaChange::CreateTable(s) => self.create_table(s).await?,
                SchemaChange::CreateView(s) => self.create_view(s).await?,
                SchemaChange::CreateIndex(s) => self.create_index(s).await?,
                SchemaChange::Trigger(s) => self.change_trigger(s).await.map(|()| s.tag())?,
                _ => continue,
            };
        }
        Ok(())
    }

    /// The schema of that name.
    pub(crate) fn schema(&self, name: &str) -> Result<Arc<SchemaDesc>, SqlError> {
        let found = self.catalog().schemas.values().find(|s| s.name == name);
        let missing = || format!("schema \"{name}\" does not exist");
        found
            .map(Arc::clone)
            .ok_or_else(|| SqlError::new(SqlState::INVALID_SCHEMA_NAME, missing()))
    }

    pub(crate) fn rename_schema(
        &mut self,
        name: &Ident,
        to: &Ident,
    ) -> Result<&'static str, SqlError> {
        let schema = self.schema(&name.value)?;
        check_name(&schema.name)?;
        check_name(&to.value)?;
        self.check_schema_name_unused(&to.value)?;
        let tables = self.catalog().tables.values().map(|t| (t.schema, t.oid));
        let all = tables.chain(self.catalog().sequences.values().map(|s| (s.schema, s.oid)));
        let members =
            Vec::from_iter(all.filter_map(|(own, oid)| (own == schema.oid).then_some(oid)));
        self.identify_users(&members)?;
        self.put_renamed_schema(&schema, to)?;
        Ok("ALTER SCHEMA")
    }

    fn put_renamed_schema(&mut self, schema: &Arc<SchemaDesc>, to: &Ident) -> Result<(), SqlError> {
        let sequences: Vec<_> = self
            .catalog()
            .sequences
            .values()
            .filter(|s| s.schema == schema.oid)
            .map(Arc::clone)
            .collect();
        for sequence in &sequences {
            let mut new = SequenceDesc::clone(sequence);
            new.schema_name.clone_from(&to.value);
            self.change.put_sequence(new)?;
        }
        let tables: Vec<_> = self
            .catalog()
            .tables
            .values()
            .filter(|t| t.schema == schema.oid)
            .map(Arc::clone)
            .collect();
        for table in tables {
            let mut new = TableDesc::clone(&table);
            new.schema_name.clone_from(&to.value);
            self.change.put_table(new)?;
        }
        let mut new = SchemaDesc::clone(schema);
        new.name.clone_from(&to.value);
        self.change.put_schema(new)
    }
}
