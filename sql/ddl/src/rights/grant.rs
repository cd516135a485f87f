//! GRANT and REVOKE of privileges, and ALTER DEFAULT PRIVILEGES.
//!
//! A role grants as the owner of the object if it has the owner's privileges, and otherwise as that one of its
//! roles which holds the most of the grant options needed. What it may not grant is left out with a warning.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_bind::type_named;
use pontoon_catalog::access::rights::{denied, denied_for};
use pontoon_catalog::access::securable::{DefaultAclDesc, Securable};
use pontoon_catalog::desc::{PG_CATALOG, Relation};
use pontoon_catalog::names;
use pontoon_parse::ddl::access::{GrantMode, GrantTarget, PrivilegeName, RoleName};
use pontoon_parse::ddl::function::RoutineKeyword;
use pontoon_parse::statement::Name;
use pontoon_types::Oid;
use pontoon_types::acl::{Acl, AclItem, HeldPrivileges, PUBLIC_ROLE};
use sqlparser::ast::Ident;

use crate::alteration::alter::column;
use crate::execute::Ddl;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_GRANT_OPERATION, message.into())
}

fn wrong_type(name: &str, what: &str) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is {what}"))
}

/// Fails if there is a privilege outside `allowed`. `class` names the object in the error.
fn check_applicable(
    privileges: Privileges,
    allowed: Privileges,
    class: &str,
) -> Result<(), SqlError> {
    match (privileges - allowed).each().next() {
        Some((Privileges::TEMPORARY, ..)) => {
            Err(invalid(format!("invalid privilege type TEMP for {class}")))
        }
        Some((.., name)) => Err(invalid(format!(
            "invalid privilege type {name} for {class}"
        ))),
        None => Ok(()),
    }
}

/// The privileges that a statement lists. [`Privileges::ALL`] stands for the keyword.
#[derive(Default)]
struct ListedPrivileges<'a> {
    on_object: Privileges,
    on_columns: Vec<(Privileges, &'a [Ident])>,
}

impl<'a> ListedPrivileges<'a> {
    fn of(names: &'a [PrivilegeName], class: AclClass) -> Result<Self, SqlError> {
        let mut listed = Self::default();
        for PrivilegeName { name, columns } in names {
            let (class, allowed) = match class {
                AclClass::Relation if !columns.is_empty() => {
                    (AclClass::Column, AclClass::Column.privileges())
                }
                _ if !columns.is_empty() => {
                    return Err(invalid("column privileges are only valid for relations"));
                }
                // GRANT ON TABLE takes sequences too.
                AclClass::Relation => (class, class.nameable() | Privileges::USAGE),
                _ => (class, class.privileges()),
            };
            let mut privileges = Privileges::ALL;
            if let Some(name) = name {
                let message = || format!("unrecognized privilege type \"{name}\"");
                privileges = Privileges::named(name)
                    .ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, message()))?;
                check_applicable(privileges, allowed, class.name())?;
            }
            match class {
                AclClass::Column => listed.on_columns.push((privileges, columns)),
                _ => listed.on_object = listed.on_object | privileges,
            }
        }
        Ok(listed)
    }
}

/// One list that a statement changes: that of an object, or of one of its columns.
struct AclChange<'a> {
    object: &'a Securable,
    column: Option<&'a str>,
    class: AclClass,
    wanted: Privileges,
    /// What the list and, for a column, that of its table hold.
    before: Acl,
}

impl Ddl {
    pub(crate) async fn grant(
        &mut self,
        privileges: &[PrivilegeName],
        target: &GrantTarget,
        mode: &GrantMode,
    ) -> Result<(), SqlError> {
        if let Some(grantor) = &mode.grantor
            && self.role(grantor)?.oid != self.user()
        {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "grantor must be current user",
            ));
        }
        let (class, objects): (_, Result<Vec<Securable>, SqlError>) = match target {
            GrantTarget::Objects(class, names) => (
                *class,
                names
                    .iter()
                    .map(|name| self.granted_object(*class, name))
                    .collect(),
            ),
            GrantTarget::LargeObjects(oids) => {
                let mut all = Vec::new();
                for oid in oids {
                    all.push(self.large_object(Oid(*oid)).await?);
                }
                (AclClass::LargeObject, Ok(all))
            }
            GrantTarget::Domains(names) => (
                AclClass::Type,
                names.iter().map(|name| self.granted_domain(name)).collect(),
            ),
            GrantTarget::Functions(signatures) => (
                AclClass::Function,
                signatures
                    .iter()
                    .map(|own| self.function(own).map(Securable::Function))
                    .collect(),
            ),
            GrantTarget::RoutinesInSchemas(keyword, schemas) => {
                let is_of_kind = |own: &Securable| matches!(own, Securable::Function(own) if own.is_procedure == (*keyword == RoutineKeyword::Procedure));
                let all = self.all_in_schemas(
                    (AclClass::Function, *keyword == RoutineKeyword::Function),
                    schemas,
                    mode,
                );
                (
                    AclClass::Function,
                    all.map(|all| all.into_iter().filter(is_of_kind).collect()),
                )
            }
            GrantTarget::InSchemas(class, schemas) => (
                *class,
                self.all_in_schemas((*class, *class == AclClass::Function), schemas, mode),
            ),
            GrantTarget::Future(class, roles, schemas) => {
                return self
                    .alter_default_privileges(privileges, (*class, roles, schemas), mode)
                    .await;
            }
        };
        let (objects, grantees) = (objects?, self.grantees(mode)?);
        let listed = ListedPrivileges::of(privileges, class)?;
        for object in objects {
            self.runner.interrupts.check()?;
            self.grant_on(object, &listed, &grantees, mode)?;
        }
        Ok(())
    }

    fn grantees(&self, mode: &GrantMode) -> Result<Vec<Oid>, SqlError> {
        let grantee = |name: &RoleName| match name {
            RoleName::Public if mode.is_grant && mode.has_option => {
                Err(invalid("grant options can only be granted to roles"))
            }
            RoleName::Public => Ok(PUBLIC_ROLE),
            name => self.role(name).map(|role| role.oid),
        };
        mode.grantees.iter().map(grantee).collect()
    }

    fn granted_object(&self, class: AclClass, name: &Name) -> Result<Securable, SqlError> {
        let text = names::parts(name).join(".");
        match class {
            AclClass::Schema => return self.schema(&text).map(Securable::Schema),
            AclClass::Database => {
                return self
                    .catalog()
                    .databases
                    .named(&text)
                    .map(Securable::Database);
            }
            AclClass::Type => return self.granted_type(name),
            _ => {}
        }
        let (schema, relation) = names::split(self.catalog(), name)?;
        if pontoon_engine::node::virtual_table(schema.as_deref().unwrap_or("pg_catalog"), &relation)
            .is_some()
        {
            return Err(SqlError::unsupported("privileges on a built-in object"));
        }
        match self
            .find(name)?
            .ok_or_else(|| self.missing("relation", name))?
        {
            Relation::Index(_, index) => Err(wrong_type(&index.name, "an index")),
            Relation::Composite(relation) => Err(wrong_type(&relation.name, "a composite type")),
            Relation::Table(t) | Relation::View(t) if class == AclClass::Sequence => {
                Err(wrong_type(&t.name, "not a sequence"))
            }
            relation => Ok(relation.into()),
        }
    }

    fn granted_type(&self, name: &Name) -> Result<Securable, SqlError> {
        let ty = type_named(name, self)?;
        if ty
            .underlying_user_type()
            .is_some_and(|element| element != ty)
        {
            return Err(invalid("cannot set privileges of array types")
                .with_hint("Set the privileges of the element type instead."));
        }
        let is_type = |object: &Securable| matches!(object.grants(), Some((AclClass::Type, _)));
        let found = self.catalog().securable_of_type(ty).filter(is_type);
        found.ok_or_else(|| SqlError::unsupported("privileges on a built-in object"))
    }

    fn granted_domain(&self, name: &Name) -> Result<Securable, SqlError> {
        self.named_domain(name)?;
        self.granted_type(name)
    }

    fn all_in_schemas(
        &self,
        (class, includes_built_in): (AclClass, bool),
        schemas: &[Ident],
        mode: &GrantMode,
    ) -> Result<Vec<Securable>, SqlError> {
        let mut found = Vec::new();
        for name in schemas {
            let schema = self.schema(&name.value)?.oid;
            self.rights().check_schema(schema, Privileges::USAGE)?;
            // PUBLIC may execute all built-in functions.
            let has_functions = schema == PG_CATALOG
                || self
                    .catalog()
                    .extensions
                    .values()
                    .any(|x| x.schema == schema);
            let takes_from_public = !mode.is_grant && mode.grantees.contains(&RoleName::Public);
            if includes_built_in && has_functions && takes_from_public {
                return Err(SqlError::unsupported("privileges on a built-in object"));
            }
            let is_listed = |object: &Securable| {
                object.schema() == Some(schema)
                    && object.grants().is_some_and(|(own, _)| own == class)
            };
            found.extend(self.catalog().securables().filter(is_listed));
        }
        Ok(found)
    }

    fn grant_on(
        &mut self,
        mut object: Securable,
        listed: &ListedPrivileges<'_>,
        grantees: &[Oid],
        mode: &GrantMode,
    ) -> Result<(), SqlError> {
        let Some((class, mut grants)) = object
            .grants()
            .map(|(class, grants)| (class, grants.clone()))
        else {
            return Ok(());
        };
        let wanted = self.applicable(&object, class, listed.on_object)?;
        let before = grants
            .acl
            .clone()
            .unwrap_or_else(|| Acl::initial(class, object.owner()));
        let change = |column, class, wanted, before| AclChange {
            object: &object,
            column,
            class,
            wanted,
            before,
        };
        if !wanted.is_empty() {
            let mut acl = before.clone();
            self.change_acl(
                &mut acl,
                &change(None, class, wanted, before.clone()),
                grantees,
                mode,
            )?;
            grants.acl = Some(acl);
        }
        if let Securable::Relation(table) = &object {
            let mut by_position = BTreeMap::new();
            // A REVOKE on the table applies to its columns too.
            if !mode.is_grant && class == AclClass::Relation {
                let granted = table
                    .live_columns()
                    .filter(|(_, c)| grants.columns.contains_key(&c.attnum));
                by_position.extend(
                    granted.map(|(position, _)| (position, wanted & AclClass::Column.privileges())),
                );
            }
            for (privileges, names) in &listed.on_columns {
                for name in *names {
                    let sum = by_position.entry(column(table, name)?).or_default();
                    *sum = *sum | *privileges;
                }
            }
            for (column, wanted) in by_position
                .into_iter()
                .filter_map(|(at, wanted)| Some((table.columns.get(at)?, wanted)))
            {
                let (acl, mut before) = (
                    grants.columns.entry(column.attnum).or_default(),
                    before.clone(),
                );
                acl.items().iter().for_each(|item| before.grant(*item));
                self.change_acl(
                    acl,
                    &change(Some(&column.name), AclClass::Column, wanted, before),
                    grantees,
                    mode,
                )?;
            }
            grants.columns.retain(|_, acl| !acl.items().is_empty());
        } else if !listed.on_columns.is_empty() {
            return Err(invalid("column privileges are only valid for relations"));
        }
        object
            .grants_mut()
            .into_iter()
            .for_each(|own| own.clone_from(&grants));
        self.change.put_securable(object)
    }

    /// Those of the privileges that GRANT ON TABLE lists which fit the object, a table or a sequence.
    fn applicable(
        &mut self,
        object: &Securable,
        class: AclClass,
        listed: Privileges,
    ) -> Result<Privileges, SqlError> {
        match check_applicable(listed, class.nameable(), "table") {
            _ if listed == Privileges::ALL => Ok(listed),
            Err(_) if class == AclClass::Sequence => {
                let (_, name) = object.kind_and_name();
                let message = format!(
                    "sequence \"{name}\" only supports USAGE, SELECT, and UPDATE privileges"
                );
                self.warn(SqlState::INVALID_GRANT_OPERATION, message);
                Ok(listed & class.privileges())
            }
            checked => checked.map(|()| listed),
        }
    }

    /// The role in whose name the current one makes a change, and the wanted privileges that it may grant.
    fn grantor(
        &self,
        change: &AclChange<'_>,
        is_grant: bool,
    ) -> Result<(Oid, Privileges), SqlError> {
        let (rights, owner) = (self.rights(), change.object.owner());
        let wanted = change
            .class
            .changed_by(change.wanted, !is_grant || self.reports_later_version());
        if rights.has_privileges_of(owner) {
            return Ok((owner, wanted));
        }
        let options = |role: &Oid| {
            (
                *role,
                change.before.held(|grantee| grantee == *role).grantable & wanted,
            )
        };
        let candidates = rights
            .inherited()
            .iter()
            .rev()
            .chain([&rights.role])
            .map(options);
        let best = candidates.max_by_key(|(_, options)| options.each().count());
        let held = change
            .before
            .held(|role| role == PUBLIC_ROLE || rights.has_privileges_of(role));
        if held.usable.has_any(change.class.privileges())
            || rights.has(change.object, change.class.privileges())
        {
            return Ok(best.unwrap_or((rights.role, Privileges::NONE)));
        }
        Err(match (change.column, change.object.kind_and_name()) {
            (Some(column), (_, name)) => denied(format!(
                "permission denied for column \"{column}\" of relation \"{name}\""
            )),
            (None, ("view" | "materialized view", name)) => {
                denied(format!("permission denied for table {name}"))
            }
            (None, _) => denied_for(change.object),
        })
    }

    fn change_acl(
        &mut self,
        acl: &mut Acl,
        change: &AclChange<'_>,
        grantees: &[Oid],
        mode: &GrantMode,
    ) -> Result<(), SqlError> {
        if change.wanted.is_empty() {
            return Ok(());
        }
        let (grantor, allowed) = self.grantor(change, mode.is_grant)?;
        if allowed.is_empty() || (change.wanted != Privileges::ALL && allowed != change.wanted) {
            let some = if allowed.is_empty() { "no" } else { "not all" };
            let (state, verb) = match mode.is_grant {
                true => (SqlState::PRIVILEGE_NOT_GRANTED, "were granted"),
                false => (SqlState::PRIVILEGE_NOT_REVOKED, "could be revoked"),
            };
            let column = change
                .column
                .map(|column| format!("column \"{column}\" of relation "));
            let (column, (_, name)) = (column.unwrap_or_default(), change.object.kind_and_name());
            self.warn(
                state,
                format!("{some} privileges {verb} for {column}\"{name}\""),
            );
        }
        self.apply_to(
            acl,
            (grantor, change.object.owner()),
            allowed,
            grantees,
            mode,
        )
    }

    /// Grants or revokes privileges in one list.
    fn apply_to(
        &self,
        acl: &mut Acl,
        (grantor, owner): (Oid, Oid),
        privileges: Privileges,
        grantees: &[Oid],
        mode: &GrantMode,
    ) -> Result<(), SqlError> {
        let inherits =
            |member, role| member == role || self.catalog().rights(member).has_privileges_of(role);
        for grantee in grantees {
            let mut item = AclItem {
                grantee: *grantee,
                grantor,
                held: HeldPrivileges::new(privileges, mode.has_option),
            };
            if !mode.is_grant {
                item.held.usable = privileges - item.held.grantable;
                acl.revoke(item, (owner, mode.cascade), &inherits)?;
                continue;
            }
            // The grantor must not owe its option to the grantee.
            let mut without = acl.clone();
            without.revoke_all(*grantee, owner)?;
            let option_in = |acl: &Acl| {
                acl.held(|role| inherits(grantor, role)).grantable & item.held.grantable
            };
            if grantor != owner && option_in(&without) != option_in(acl) {
                return Err(invalid(
                    "grant options cannot be granted back to your own grantor",
                ));
            }
            acl.grant(item);
        }
        Ok(())
    }

    async fn alter_default_privileges(
        &mut self,
        privileges: &[PrivilegeName],
        (class, roles, schemas): (AclClass, &[RoleName], &[Ident]),
        mode: &GrantMode,
    ) -> Result<(), SqlError> {
        if privileges
            .iter()
            .any(|privilege| !privilege.columns.is_empty())
        {
            return Err(invalid("default privileges cannot be set for columns"));
        }
        let (grantees, listed) = (
            self.grantees(mode)?,
            ListedPrivileges::of(privileges, class)?.on_object,
        );
        if listed != Privileges::ALL {
            check_applicable(listed, class.nameable(), class.name())?;
        }
        if class == AclClass::Schema && !schemas.is_empty() {
            return Err(invalid(
                "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS",
            ));
        }
        let schemas: Result<Vec<Oid>, _> = schemas
            .iter()
            .map(|name| self.schema(&name.value).map(|s| s.oid))
            .collect();
        let schemas = Some(schemas?)
            .filter(|schemas| !schemas.is_empty())
            .unwrap_or(vec![Oid::INVALID]);
        for role in roles
            .iter()
            .chain(roles.is_empty().then_some(&RoleName::Current))
        {
            let role = self.role(role)?.oid;
            self.rights().check_member_of(role)?;
            for schema in schemas.iter().copied() {
                let acl = DefaultAclDesc::initial_acl(role, schema, class);
                let mut own = match self.catalog().default_acl(role, schema, class) {
                    Some(own) => own.clone(),
                    None => DefaultAclDesc {
                        oid: self.new_oid().await?,
                        role,
                        schema,
                        class,
                        acl,
                    },
                };
                self.apply_to(
                    &mut own.acl,
                    (role, role),
                    class.changed_by(listed, !mode.is_grant || self.reports_later_version()),
                    &grantees,
                    mode,
                )?;
                own.acl = own.acl.sorted();
                match own.is_redundant() {
                    true => self.change.remove(&own)?,
                    false => self.change.put(own).map(drop)?,
                }
            }
        }
        Ok(())
    }
}
