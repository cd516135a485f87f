//! OWNER TO, REASSIGN OWNED and DROP OWNED, and the objects that keep a role from being dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::role::RoleDesc;
use pontoon_catalog::access::role_use::{Dependent, RoleUse};
use pontoon_catalog::access::securable::{DefaultAclDesc, Securable};
use pontoon_catalog::desc::{CatalogSnapshot, FIRST_USER_OID, Relation, TableDesc};
use pontoon_catalog::locks::LockSet;
use pontoon_kv::LockMode;
use pontoon_parse::ddl::access::RoleName;
use pontoon_parse::statement::{Drop, Name, ObjectKind};
use pontoon_types::Oid;
use pontoon_types::acl::Grants;
use sqlparser::ast::Ident;

use crate::execute::Ddl;

/// The most objects that the error of DROP ROLE lists, as in PostgreSQL.
const LISTED_MAX: usize = 100;

/// What messages call default privileges.
fn default_acl_text(catalog: &CatalogSnapshot, own: &DefaultAclDesc) -> String {
    let (class, role) = (own.class.name(), catalog.roles.name_of(own.role));
    let schema = catalog
        .schemas
        .get(&own.schema)
        .map(|schema| format!(" in schema {}", schema.name));
    format!(
        "default privileges on new {class}s belonging to role {role}{}",
        schema.unwrap_or_default()
    )
}

impl Ddl {
    /// ALTER TABLE, VIEW, INDEX or SEQUENCE ... OWNER TO.
    pub(crate) fn change_relation_owner(
        &mut self,
        relation: Relation,
        to: &RoleName,
    ) -> Result<(), SqlError> {
        let (name, object) = (relation.name(), Securable::from(relation.clone()));
        match &relation {
            _ if self.role(to)?.oid == object.owner() => Ok(()),
            Relation::Index(..) => {
                let message = format!("cannot change owner of index \"{name}\"");
                let warning =
                    SqlError::notice(Severity::Warning, SqlState::WRONG_OBJECT_TYPE, message);
                self.notices
                    .push(warning.with_hint("Change the ownership of the index's table, instead."));
                Ok(())
            }
            Relation::Sequence(sequence) if let Some((table, _)) = sequence.owned_by => {
                let table = &self.table_now(table)?.name;
                let message = format!("cannot change owner of sequence \"{name}\"");
                Err(
                    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(format!(
                        "Sequence \"{name}\" is linked to table \"{table}\"."
                    )),
                )
            }
            _ => self.change_owner(object, to),
        }
    }

    /// OWNER TO. Unless the current role is a superuser, the new owner must be able to create the object.
    pub(crate) fn change_owner(
        &mut self,
        mut object: Securable,
        to: &RoleName,
    ) -> Result<(), SqlError> {
        let (rights, new) = (self.rights(), self.role(to)?.oid);
        if new == object.owner() {
            return Ok(());
        }
        rights.check_member_of(new)?;
        match (&object, object.schema()) {
            (Securable::Replication(own), _) => self.check_replication_owner(own, new)?,
            (Securable::Function(own), _) if own.as_event_trigger().is_some() => {
                self.check_event_trigger_owner(own, new)?;
            }
            _ if rights.is_superuser() => {}
            (_, Some(schema)) => self
                .catalog()
                .rights(new)
                .check_schema(schema, Privileges::CREATE)?,
            (Securable::Database(_), _) if !rights.has_attribute(|own| own.creates_databases) => {
                return Err(denied("permission denied to change owner of database"));
            }
            (Securable::Schema(_), _) => rights.check_database(Privileges::CREATE)?,
            _ => {}
        }
        if let Securable::Relation(table) = &object {
            for mut sequence in self
                .owned_sequences(table.oid)
                .into_iter()
                .map(Securable::Sequence)
            {
                sequence.set_owner(new);
                self.change.put_securable(sequence)?;
            }
        }
        object.set_owner(new);
        self.change.put_securable(object)
    }

    /// The objects of this database and the databases.
    fn all_securables(&self) -> impl Iterator<Item = Securable> {
        self.catalog()
            .securables()
            .chain(self.catalog().shared_securables())
    }

    /// The roles whose objects a statement reassigns or drops; `verb` says which.
    fn former_owners(
        &self,
        names: &[RoleName],
        (verb, what): (&str, &str),
    ) -> Result<Vec<Oid>, SqlError> {
        let owner = |name| {
            let role = self.role(name)?;
            if !self.rights().has_privileges_of(role.oid) {
                return Err(denied(format!("permission denied to {verb} objects")));
            }
            if role.oid.0 < FIRST_USER_OID {
                let name = &role.name;
                let message = format!(
                    "cannot {verb} {what} owned by role {name} because they are required by the database system"
                );
                return Err(SqlError::new(
                    SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                    message,
                ));
            }
            Ok(role.oid)
        };
        names.iter().map(owner).collect()
    }

    pub(crate) async fn reassign_owned(
        &mut self,
        from: &[RoleName],
        to: &RoleName,
    ) -> Result<(), SqlError> {
        let from = self.former_owners(from, ("reassign", "ownership of objects"))?;
        if !self.rights().has_privileges_of(self.role(to)?.oid) {
            return Err(denied("permission denied to reassign objects"));
        }
        // The sequence of a column follows its table.
        let is_linked =
            |object: &Securable| matches!(object, Securable::Sequence(s) if s.owned_by.is_some());
        let large_objects = self.large_objects_of(&from).await?;
        let owned = (self.all_securables().chain(large_objects))
            .filter(|object| from.contains(&object.owner()) && !is_linked(object));
        Vec::from_iter(owned)
            .into_iter()
            .try_for_each(|object| self.change_owner(object, to))
    }

    pub(crate) async fn drop_owned(
        &mut self,
        roles: &[RoleName],
        cascade: bool,
    ) -> Result<(), SqlError> {
        let roles = self.former_owners(roles, ("drop", "objects"))?;
        let large_objects = self.large_objects_of(&roles).await?;
        for own in large_objects
            .iter()
            .filter(|own| roles.contains(&own.owner()))
        {
            self.remove_large_object(own.oid()).await?;
        }
        self.forget_roles(&roles, large_objects)?;
        let (mut relations, mut types, mut schemas) = (Vec::new(), BTreeSet::new(), Vec::new());
        let owned = self.catalog().securables();
        for object in Vec::from_iter(owned.filter(|object| roles.contains(&object.owner()))) {
            match &object {
                // As in PostgreSQL, a subscription stays, since its slot must be dropped too.
                Securable::Replication(own) if own.as_subscription().is_some() => {}
                Securable::Replication(own) => self.drop_publication(own)?,
                Securable::Relation(table) if table.is_composite() => {
                    types.extend(table.oid.row_type())
                }
                Securable::Sequence(sequence) if sequence.owned_by.is_some() => {}
                Securable::Relation(_) | Securable::Sequence(_) => {
                    relations.extend(self.catalog().relation(object.oid()))
                }
                Securable::Schema(schema) => schemas.push(Name::from(Ident::new(&schema.name))),
                _ => types.extend([object.oid()]),
            }
        }
        self.drop_relations_before(&relations, &types, cascade)?;
        self.drop_with_dependents(&types, cascade).await?;
        let schemas = Drop {
            concurrently: false,
            kind: ObjectKind::Schema,
            names: schemas,
            if_exists: false,
            cascade,
        };
        self.drop(&schemas).await.map(drop)
    }

    /// Revokes what was granted to the roles, takes them out of policies, and removes their default privileges.
    fn forget_roles(
        &mut self,
        roles: &[Oid],
        large_objects: Vec<Securable>,
    ) -> Result<(), SqlError> {
        let tables = self.catalog().tables.values();
        for old in Vec::from_iter(
            tables
                .filter(|table| !table.row_security.policies.is_empty())
                .cloned(),
        ) {
            let mut new = TableDesc::clone(&old);
            new.row_security.forget_roles(|role| roles.contains(role));
            if new.row_security != old.row_security {
                self.change.put_table(new)?;
            }
        }
        let is_granted = |object: &Securable| {
            !roles.contains(&object.owner())
                && object
                    .grants()
                    .is_some_and(|(_, grants)| grants.roles().any(|role| roles.contains(&role)))
        };
        for mut object in Vec::from_iter(
            self.all_securables()
                .chain(large_objects)
                .filter(is_granted),
        ) {
            let owner = object.owner();
            if let Some(grants) = object.grants_mut() {
                roles
                    .iter()
                    .try_for_each(|role| grants.revoke_all(*role, owner))?;
            }
            self.change.put_securable(object)?;
        }
        for old in Vec::from_iter(self.catalog().default_acls.values().cloned()) {
            let mut new = DefaultAclDesc::clone(&old);
            roles
                .iter()
                .try_for_each(|role| new.acl.revoke_all(*role, old.role))?;
            if roles.contains(&new.role) || new.is_redundant() {
                self.change.remove(&new)?;
            } else if new != *old {
                self.change.put(new)?;
            }
        }
        Ok(())
    }

    /// What the error of DROP ROLE says of a dependency.
    fn use_text(&self, used: &RoleUse<'_>) -> String {
        let object_text = |object: &Securable| {
            let (kind, name) = object.kind_and_name();
            match self.catalog().relation(object.oid()) {
                _ if matches!(object, Securable::LargeObject(_)) => format!("{kind} {name}"),
                Some(relation) => format!("{kind} {}", self.display_name(&relation)),
                None if matches!(object, Securable::Function(_)) => self.type_text(object.oid()),
                None => format!("{kind} {name}"),
            }
        };
        let how = if used.is_owner {
            "owner of"
        } else {
            "privileges for"
        };
        match &used.dependent {
            Dependent::Object(object) => format!("{how} {}", object_text(object)),
            Dependent::Column(table, attnum) => {
                let column = table.columns.iter().find(|column| column.attnum == *attnum);
                let relation = object_text(&Securable::Relation(Arc::clone(table)));
                format!(
                    "{how} column {} of {relation}",
                    column.map_or("", |column| &column.name)
                )
            }
            Dependent::Policy(table, policy) => {
                let shown = self.display_name(&Relation::Table(Arc::clone(table)));
                format!("target of policy {} on table {shown}", policy.name)
            }
            Dependent::DefaultAcl(own) => {
                format!("{how} {}", default_acl_text(self.catalog(), own))
            }
        }
    }

    /// Fails if an object in any database belongs to the role or grants it something.
    pub(crate) async fn check_role_unused(&mut self, role: &RoleDesc) -> Result<(), SqlError> {
        // Large objects are rows, whose changes show in no catalog. So their writers have to end first.
        let locks = LockSet::of_roles([role.oid], LockMode::AccessExclusive);
        let (runner, before) = (&self.runner, self.change.before());
        if runner
            .lock_objects(&locks, before, runner.blocking())
            .await?
        {
            return Err(pontoon_exec::rerun());
        }
        let large_objects = self.large_objects_of(&[role.oid]).await?;
        let mut uses = self.catalog().shared_role_uses();
        uses.extend(self.catalog().role_uses());
        uses.retain(|used| used.role == role.oid);
        uses.extend(large_objects.into_iter().map(|own| RoleUse {
            role: role.oid,
            is_owner: own.owner() == role.oid,
            dependent: Dependent::Object(own),
        }));
        uses.sort_by_key(|used| used.dependent.oid());
        let unlisted = uses.len().saturating_sub(LISTED_MAX);
        let mut lines =
            Vec::from_iter(uses.iter().take(LISTED_MAX).map(|used| self.use_text(used)));
        lines.extend((unlisted > 0).then(|| format!("and {unlisted} other objects")));
        let own = self.catalog().database;
        let committed = self.engine().begin_reading().await?;
        let databases = Arc::clone(&self.catalog().databases);
        for database in databases.0.values().filter(|database| database.oid != own) {
            let objects = self
                .engine()
                .catalogs
                .of(database.oid)
                .load(&committed)
                .await?;
            self.change.rely_on(&objects);
            let large_objects = self.count_large_objects(&objects, role.oid).await?;
            let uses = objects.role_uses();
            match large_objects + uses.iter().filter(|used| used.role == role.oid).count() {
                0 => {}
                1 => lines.push(format!("1 object in database {}", database.name)),
                count => lines.push(format!("{count} objects in database {}", database.name)),
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        let message = format!(
            "role \"{}\" cannot be dropped because some objects depend on it",
            role.name
        );
        Err(
            SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(lines.join("\n")),
        )
    }

    /// Adapts an object from the past to today's roles. If its owner was dropped, the current role takes its place.
    pub(crate) fn with_existing_roles(&self, mut object: Securable) -> Result<Securable, SqlError> {
        let is_dropped = |role: &Oid| self.catalog().roles.get(*role).is_none();
        if is_dropped(&object.owner()) {
            object.set_owner(self.user());
        }
        if let Securable::Relation(table) = &mut object {
            Arc::make_mut(table).row_security.forget_roles(is_dropped);
        }
        let owner = object.owner();
        if let Some(grants) = object.grants_mut() {
            for role in Vec::from_iter(grants.roles().filter(is_dropped)) {
                grants.revoke_all(role, owner)?;
            }
        }
        Ok(object)
    }

    /// The grants of an object that the current role creates in a schema.
    pub(crate) fn grants_of_new(&self, schema: Oid, class: AclClass) -> Grants {
        self.catalog().grants_of_new(self.user(), schema, class)
    }
}
