//! Prints what all databases share: roles, the databases themselves, and the settings of ALTER SYSTEM.
//!
//! The script is for a new cluster. Of the roles and databases that such a cluster has, it has only the changes.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::access::role::{RoleDesc, Roles};
use pontoon_catalog::database::{DatabaseDesc, Databases};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::variables::split_names;
use pontoon_engine::Engine;
use pontoon_types::defined::catalog_text::string_literal;
use pontoon_types::{Datum, Oid, io};

use super::order::{SETTINGS, file_text};
use super::printer::{Printer, comment_on, list, script_runner};
use super::rights::{GrantedObject, role_name};

/// The text of a file for psql with the roles (attributes, password verifiers, memberships and settings), the
/// databases without their objects, and the settings and host rules of ALTER SYSTEM.
pub fn globals_script<'a>(
    engine: &'a Arc<Engine>,
    catalog: &'a Arc<CatalogSnapshot>,
) -> BoxFuture<'a, Result<String, SqlError>> {
    Box::pin(async move {
        let runner = script_runner(engine).await?;
        let statements = Printer::new(&runner, catalog).globals();
        Ok(format!("{SETTINGS}{}", file_text(&statements)))
    })
}

/// `statement SET variable TO value` for each of `settings`.
fn set_all(statement: &str, settings: &[(String, String)]) -> Vec<String> {
    let set = |(name, value): &(String, String)| {
        let items = split_names(value).filter(|all| name == "search_path" && !all.is_empty());
        let items = items.unwrap_or_else(|| vec![value.clone()]);
        let name = Vec::from_iter(name.split('.').map(quoted)).join(".");
        let value = list(items.iter().map(|item| string_literal(item)));
        format!("{statement} SET {name} TO {value}")
    };
    settings.iter().map(set).collect()
}

/// The memberships of a role that it lacks in a new cluster, where it is `initial`.
fn memberships(roles: &Roles, member: &RoleDesc, initial: Option<&RoleDesc>) -> Vec<String> {
    let mut statements = Vec::new();
    for own in &member.member_of {
        if initial.is_some_and(|initial| initial.member_of.contains(own)) {
            continue;
        }
        let [role, member] = [own.role, member.oid].map(|oid| role_name(roles, oid));
        let mut text = format!("GRANT {role} TO {member}");
        text.extend(own.is_admin.then_some(" WITH ADMIN OPTION"));
        // The grantor may have been dropped since.
        if let Some(grantor) = roles.get(own.grantor) {
            text.extend([" GRANTED BY ", &quoted(&grantor.name)]);
        }
        statements.push(text);
    }
    statements.sort();
    statements
}

fn create_database(database: &DatabaseDesc) -> String {
    let locale = &database.locale;
    let mut text = format!(
        "CREATE DATABASE {} WITH TEMPLATE = template0 ENCODING = 'UTF8' LC_COLLATE = {} LC_CTYPE = {}",
        quoted(&database.name),
        string_literal(&locale.collate),
        string_literal(&locale.ctype),
    );
    if let Some(icu) = &locale.icu {
        text.extend([" LOCALE_PROVIDER = icu ICU_LOCALE = ", &string_literal(icu)]);
    }
    text
}

fn database_options(database: &DatabaseDesc) -> String {
    format!(
        "IS_TEMPLATE = {} ALLOW_CONNECTIONS = {} CONNECTION LIMIT = {}",
        database.is_template, database.allows_connections, database.connection_limit
    )
}

impl Printer<'_> {
    fn globals(&self) -> Vec<String> {
        let (catalog, new_cluster) = (self.catalog, CatalogSnapshot::default());
        let initial = |role: &RoleDesc| new_cluster.roles.named(&role.name).ok();
        let mut roles = Vec::from_iter(catalog.roles.all());
        roles.sort_by_key(|role| &role.name);
        let mut databases = Vec::from_iter(catalog.databases.0.values());
        databases.sort_by_key(|database| &database.name);
        let mut all = Vec::new();
        for role in &roles {
            let (subject, attributes) = (
                format!("ROLE {}", quoted(&role.name)),
                self.attributes(role),
            );
            match initial(role) {
                None => all.push(format!("CREATE {subject} WITH {attributes}")),
                Some(initial) if self.attributes(initial) == attributes => {}
                Some(_) => all.push(format!("ALTER {subject} WITH {attributes}")),
            }
            all.extend(
                role.comment
                    .iter()
                    .map(|text| comment_on(&subject, Some(text))),
            );
        }
        for role in &roles {
            all.extend(memberships(&catalog.roles, role, initial(role)));
        }
        for database in &databases {
            all.extend(self.database(database, &new_cluster.databases));
        }
        // The settings of a role may name any role or database.
        for role in &roles {
            let alter = format!("ALTER ROLE {}", quoted(&role.name));
            all.extend(
                role.settings
                    .get(&0)
                    .iter()
                    .flat_map(|own| set_all(&alter, own)),
            );
            for database in &databases {
                if let Some(own) = role.settings.get(&database.oid.0) {
                    all.extend(set_all(
                        &format!("{alter} IN DATABASE {}", quoted(&database.name)),
                        own,
                    ));
                }
            }
        }
        let login = &catalog.roles.login;
        all.extend(set_all("ALTER SYSTEM", &login.settings));
        if let Some(rules) = &login.host_rules {
            all.push(format!(
                "ALTER SYSTEM SET pontoon.host_rules TO {}",
                string_literal(rules)
            ));
        }
        all
    }

    /// The options of CREATE ROLE, with the verifier of the password.
    fn attributes(&self, role: &RoleDesc) -> String {
        let flags = [
            (role.is_superuser, "SUPERUSER"),
            (role.inherits, "INHERIT"),
            (role.creates_roles, "CREATEROLE"),
            (role.creates_databases, "CREATEDB"),
            (role.can_log_in, "LOGIN"),
            (role.replicates, "REPLICATION"),
            (role.bypasses_row_security, "BYPASSRLS"),
        ];
        let flags = flags.map(|(is_set, name)| format!("{}{name}", if is_set { "" } else { "NO" }));
        let mut text = flags.join(" ");
        if role.connection_limit != -1 {
            text += &format!(" CONNECTION LIMIT {}", role.connection_limit);
        }
        if let Some(verifier) = &role.password {
            text.extend([" PASSWORD ", &string_literal(verifier)]);
        }
        if let Some(micros) = role.valid_until {
            let time = io::to_text(&Datum::Timestamptz(micros), Oid::TIMESTAMPTZ, &*self.eval);
            text.extend([" VALID UNTIL ", &string_literal(&time)]);
        }
        text
    }

    /// A database of a new cluster keeps its locale, since the script may run in it.
    fn database(&self, database: &DatabaseDesc, new_cluster: &Databases) -> Vec<String> {
        let subject = format!("DATABASE {}", quoted(&database.name));
        let mut all = Vec::new();
        let mut initial = match new_cluster.named(&database.name) {
            Ok(initial) => Arc::unwrap_or_clone(initial),
            Err(_) => {
                all.push(create_database(database));
                DatabaseDesc {
                    owner: Oid::INVALID,
                    ..DatabaseDesc::new(database.oid, &database.name)
                }
            }
        };
        if initial.owner != database.owner {
            let owner = role_name(&self.catalog.roles, database.owner);
            all.push(format!("ALTER {subject} OWNER TO {owner}"));
        }
        let options = database_options(database);
        if options != database_options(&initial) {
            all.push(format!("ALTER {subject} WITH {options}"));
        }
        if initial.comment != database.comment {
            all.push(comment_on(&subject, database.comment.as_deref()));
        }
        let mut granted = GrantedObject::new(&subject, AclClass::Database, database.owner);
        initial.grants.change_owner(initial.owner, database.owner);
        granted.initial = initial.grants.acl.unwrap_or(granted.initial);
        all.extend(self.grant_statements(&granted, &database.grants));
        all.extend(set_all(&format!("ALTER {subject}"), &database.settings));
        all
    }
}
