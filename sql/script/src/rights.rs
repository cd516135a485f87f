//! Prints owners, grants, default privileges and policies.
//!
//! Grants are printed as the steps from the list of a new object to the present one. They keep the order of the
//! items and their grantors: the script assumes the role of a grantor other than the owner.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_bind::rights::policy::shown_condition;
use pontoon_catalog::access::policy::PolicyDesc;
use pontoon_catalog::access::role::Roles;
use pontoon_catalog::access::securable::DefaultAclDesc;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_types::Oid;
use pontoon_types::acl::{Acl, AclItem, Grants, PUBLIC_ROLE};

use super::order::{Entry, Section};
use super::printer::{Printer, list, name_of};

/// An object as GRANT names it.
pub(super) struct GrantedObject<'s> {
    /// Its kind and its name.
    subject: &'s str,
    class: AclClass,
    owner: Oid,
    schema: Option<Oid>,
    /// Its list once it is created and has its owner.
    pub(super) initial: Acl,
}

impl<'s> GrantedObject<'s> {
    pub(super) fn new(subject: &'s str, class: AclClass, owner: Oid) -> Self {
        Self {
            subject,
            class,
            owner,
            schema: None,
            initial: Acl::initial(class, owner),
        }
    }

    pub(super) fn in_schema(self, schema: Oid) -> Self {
        let schema = Some(schema);
        Self { schema, ..self }
    }
}

/// The name of a role as SQL.
pub(super) fn role_name(roles: &Roles, role: Oid) -> String {
    match role {
        PUBLIC_ROLE => "PUBLIC".to_owned(),
        role => quoted(&roles.name_of(role)).into_owned(),
    }
}

/// `items` in their order, except that each follows the one that gives its grantor the option.
fn in_grantable_order(items: &[AclItem], owner: Oid) -> Vec<AclItem> {
    let (mut waiting, mut ordered) = (items.to_vec(), Vec::new());
    while !waiting.is_empty() {
        let is_ready = |item: &AclItem| {
            let gives_option = |other: &AclItem| {
                other.grantee == item.grantor && other.held.grantable.has_any(item.held.usable)
            };
            item.grantor == owner || !waiting.iter().any(gives_option)
        };
        let next = waiting.iter().position(is_ready).unwrap_or(0);
        ordered.push(waiting.remove(next));
    }
    ordered
}

/// Whether a schema is granted to a role itself or to PUBLIC. Both are given by name.
fn has_direct_usage(catalog: &CatalogSnapshot, schema: &str, role: &str) -> Option<bool> {
    let schema = catalog.schemas.get(&catalog.schema_named(schema)?)?;
    let role = catalog.roles.named(role).map_or(PUBLIC_ROLE, |own| own.oid);
    let is_counted = |grantee| grantee == role || grantee == PUBLIC_ROLE;
    let held = schema
        .grants
        .held((AclClass::Schema, schema.owner), is_counted);
    Some(held.usable.has_any(Privileges::USAGE))
}

impl Printer<'_> {
    pub(super) fn role(&self, role: Oid) -> String {
        role_name(&self.catalog.roles, role)
    }

    pub(super) fn owner(&mut self, subject: &str, owner: Oid) {
        self.roles.insert(owner);
        let statement = format!("ALTER {subject} OWNER TO {}", self.role(owner));
        self.add(Section::Owners, statement);
    }

    /// The GRANTs of one item, on the whole object or on a column.
    fn item_grants(
        &self,
        on: &GrantedObject<'_>,
        item: AclItem,
        column: Option<&str>,
    ) -> Vec<String> {
        let (held, column) = (item.held, column.map(|name| format!(" ({})", quoted(name))));
        let parts = [
            (held.usable - held.grantable, ""),
            (held.grantable, " WITH GRANT OPTION"),
        ];
        let grant = |(privileges, option): (Privileges, &str)| {
            let names = match &column {
                None if privileges == on.class.privileges() => "ALL".to_owned(),
                None => list(privileges.each().map(|(.., name)| name.to_owned())),
                Some(column) => list(
                    privileges
                        .each()
                        .map(|(.., name)| format!("{name}{column}")),
                ),
            };
            format!(
                "GRANT {names} ON {} TO {}{option}",
                on.subject,
                self.role(item.grantee)
            )
        };
        let parts = parts
            .into_iter()
            .filter(|(privileges, _)| !privileges.is_empty());
        let grants = parts.map(grant).collect();
        match item.grantor == on.owner {
            true => grants,
            false => self.as_grantor(item.grantor, on.schema, grants),
        }
    }

    /// Runs `statements` as a role, which may use `schema` meanwhile.
    fn as_grantor(&self, role: Oid, schema: Option<Oid>, statements: Vec<String>) -> Vec<String> {
        let (name, role) = (self.catalog.roles.name_of(role), self.role(role));
        let is_closed = |schema: &&str| {
            let mut catalogs = self.target.into_iter().chain([&**self.catalog]);
            catalogs.find_map(|own| has_direct_usage(own, schema, &name)) == Some(false)
        };
        let closed = schema
            .map(|oid| self.schema_name(oid))
            .filter(is_closed)
            .map(quoted);
        let open = closed
            .iter()
            .map(|own| format!("GRANT USAGE ON SCHEMA {own} TO {role}"));
        let close = closed
            .iter()
            .map(|own| format!("REVOKE USAGE ON SCHEMA {own} FROM {role}"));
        open.chain([format!("SET ROLE {role}")])
            .chain(statements)
            .chain(["RESET ROLE".to_owned()])
            .chain(close)
            .collect()
    }

    /// The statements that turn the initial list of an object into `wanted`. `others` names further roles that may
    /// have privileges on it.
    fn acl_changes(&self, on: &GrantedObject<'_>, wanted: &Acl, others: &[String]) -> Vec<String> {
        let (initial, mut statements) = (on.initial.items(), Vec::new());
        // Items of the initial list stay if the wanted one begins with them.
        let mut kept = 0;
        let mut revoked = BTreeSet::from_iter(others.iter().cloned());
        for item in initial {
            match others.is_empty() && wanted.items().get(kept) == Some(item) {
                true => kept += 1,
                false => revoked.extend([self.role(item.grantee)]),
            }
        }
        if !revoked.is_empty() {
            statements.push(format!(
                "REVOKE ALL ON {} FROM {}",
                on.subject,
                list(revoked)
            ));
        }
        let added = in_grantable_order(wanted.items().get(kept..).unwrap_or_default(), on.owner);
        statements.extend(
            added
                .into_iter()
                .flat_map(|item| self.item_grants(on, item, None)),
        );
        statements
    }

    /// The statements that give an object its list. They undo the default privileges of the target.
    pub(super) fn grant_statements(&self, on: &GrantedObject<'_>, grants: &Grants) -> Vec<String> {
        let mut others = Vec::new();
        if let Some(target) = self.target {
            for defaults in target
                .default_acls
                .values()
                .filter(|own| own.class == on.class)
            {
                let grantees = defaults.acl.items().iter().map(|item| item.grantee);
                let roles = grantees.chain([defaults.role]);
                others.extend(roles.map(|role| role_name(&target.roles, role)));
            }
        }
        let unchanged = Acl::initial(on.class, on.owner);
        self.acl_changes(on, grants.acl.as_ref().unwrap_or(&unchanged), &others)
    }

    fn add_grants(&mut self, on: &GrantedObject<'_>, grants: &Grants, statements: Vec<String>) {
        let section = match on.class {
            AclClass::Schema => Section::SchemaGrants,
            _ => Section::Grants,
        };
        self.roles.extend(grants.roles());
        self.entries.push(Entry::new(section, statements));
    }

    pub(super) fn grants(&mut self, on: &GrantedObject<'_>, grants: &Grants) {
        self.add_grants(on, grants, self.grant_statements(on, grants));
    }

    /// The grants on a table or a view, and on its columns.
    pub(super) fn relation_grants(&mut self, table: &TableDesc) {
        let subject = format!("TABLE {}", name_of(table));
        let on =
            GrantedObject::new(&subject, AclClass::Relation, table.owner).in_schema(table.schema);
        let mut statements = self.grant_statements(&on, &table.grants);
        for (_, column) in table.live_columns() {
            let items = table.grants.columns.get(&column.attnum).map(Acl::items);
            for item in in_grantable_order(items.unwrap_or_default(), table.owner) {
                statements.extend(self.item_grants(&on, item, Some(&column.name)));
            }
        }
        self.add_grants(&on, &table.grants, statements);
    }

    pub(super) fn default_privileges(&mut self, defaults: &DefaultAclDesc) {
        let DefaultAclDesc {
            role,
            schema,
            class,
            ..
        } = *defaults;
        let kind = match class {
            AclClass::Relation => "TABLES".to_owned(),
            class => class.name().to_uppercase() + "S",
        };
        let mut prefix = format!("ALTER DEFAULT PRIVILEGES FOR ROLE {}", self.role(role));
        if schema != Oid::INVALID {
            prefix.extend([" IN SCHEMA ", &quoted(self.schema_name(schema))]);
        }
        let on = GrantedObject {
            initial: DefaultAclDesc::initial_acl(role, schema, class),
            ..GrantedObject::new(&kind, class, role)
        };
        let changes = self.acl_changes(&on, &defaults.acl, &[]);
        let statements = changes
            .iter()
            .map(|own| format!("{prefix} {own}"))
            .collect();
        self.entries
            .push(Entry::new(Section::DefaultPrivileges, statements));
    }

    pub(super) fn policies(&mut self, table: &TableDesc) -> Result<(), SqlError> {
        let (security, name) = (&table.row_security, name_of(table));
        for (is_set, verb) in [
            (security.is_enabled, "ENABLE"),
            (security.is_forced, "FORCE"),
        ] {
            if is_set {
                self.add(
                    Section::Policies,
                    format!("ALTER TABLE {name} {verb} ROW LEVEL SECURITY"),
                );
            }
        }
        security
            .policies
            .iter()
            .try_for_each(|policy| self.policy(&name, policy))
    }

    fn policy(&mut self, table: &str, policy: &PolicyDesc) -> Result<(), SqlError> {
        let subject = format!("POLICY {} ON {table}", quoted(&policy.name));
        let kind = if policy.is_permissive {
            ""
        } else {
            " AS RESTRICTIVE"
        };
        let command = policy.command.keyword_and_code().0.to_uppercase();
        let roles = list(policy.roles.iter().map(|role| self.role(*role)));
        let mut text = format!("CREATE {subject}{kind} FOR {command} TO {roles}");
        let mut used = Vec::new();
        for (clause, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
            let Some(condition) = condition else { continue };
            let shown = (self.runner)
                .with_bind_context(self.catalog, |cx| shown_condition(cx, condition))?;
            text += &format!("\n    {clause} ({})", self.expression(&shown));
            used.extend(
                condition
                    .depends
                    .iter()
                    .copied()
                    .chain(self.used_by(&condition.sql)),
            );
        }
        self.roles.extend(&policy.roles);
        self.add_using(Section::Policies, text, used);
        self.comment(&subject, policy.comment.as_deref());
        Ok(())
    }
}
