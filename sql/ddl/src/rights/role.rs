//! CREATE, ALTER and DROP ROLE, membership, and the host rules. The permission checks are PostgreSQL 15's.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::host_rules;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::role::{DATABASE_OWNER, LoginDesc, Membership, RoleDesc};
use pontoon_catalog::access::verifier::Verifier;
use pontoon_catalog::desc::FIRST_USER_OID;
use pontoon_catalog::relations::placement::default_replicas;
use pontoon_catalog::settings::modes::is_mode_variable;
use pontoon_catalog::settings::values::Settings;
use pontoon_catalog::settings::variables::{self, join_set_values};
use pontoon_engine::identity::is_role_variable;
use pontoon_parse::ddl::access::{
    AccessChange, GrantMode, RoleChange, RoleFlag, RoleName, RoleOption,
};
use pontoon_parse::statement::SetValue;
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::datetime::parse_timestamptz;

use crate::execute::Ddl;

/// The attributes that only a superuser gives or takes, and what messages call their holders.
const SUPERUSER_FLAGS: [(RoleFlag, &str); 3] = [
    (RoleFlag::Superuser, "superusers"),
    (RoleFlag::Replication, "replication users"),
    (RoleFlag::BypassRls, "bypassrls users"),
];

/// The value that the options give an attribute.
fn flag_among(options: &[RoleOption], flag: RoleFlag) -> Option<bool> {
    options.iter().find_map(|option| match option {
        RoleOption::Flag(own, is_on) if *own == flag => Some(*is_on),
        _ => None,
    })
}

fn check_not_reserved(name: &str, detail: &'static str) -> Result<(), SqlError> {
    if name.starts_with("pg_") {
        let message = format!("role name \"{name}\" is reserved");
        return Err(SqlError::new(SqlState::RESERVED_NAME, message).with_detail(detail));
    }
    Ok(())
}

fn check_new_name(name: &str) -> Result<(), SqlError> {
    check_not_reserved(name, "Role names starting with \"pg_\" are reserved.")
}

impl Ddl {
    pub(crate) async fn change_access(&mut self, change: &AccessChange) -> Result<(), SqlError> {
        match change {
            AccessChange::CreateRole(name, options) => self.create_role(name, options).await,
            AccessChange::AlterRole(role, RoleChange::Rename(to)) => {
                self.rename_role(self.role(role)?.clone(), to)
            }
            AccessChange::AlterRole(role, RoleChange::Options(options)) => {
                self.alter_role(self.alterable_role(role)?, options)
            }
            AccessChange::AlterRole(role, RoleChange::Set(database, variable)) => self
                .set_for_role(
                    self.alterable_role(role)?,
                    database.as_deref(),
                    variable.as_ref(),
                ),
            AccessChange::DropRoles(roles, if_exists) => self.drop_roles(roles, *if_exists).await,
            AccessChange::CommentOnRole(name, text) => self.comment_on_role(name, text.clone()),
            AccessChange::Membership(roles, mode, _) => roles.iter().try_for_each(|name| {
                for member in &mode.grantees {
                    if mode.inherits.is_some_and(|wanted| {
                        self.role(member).is_ok_and(|own| own.inherits != wanted)
                    }) {
                        return Err(SqlError::unsupported(
                            "a membership that inherits otherwise than its member",
                        )
                        .with_hint("Give the member the attribute INHERIT or NOINHERIT."));
                    }
                }
                let role = self.catalog().roles.named(name)?.oid;
                self.change_members(role, mode)
            }),
            AccessChange::Privileges(privileges, target, mode) => {
                self.grant(privileges, target, mode).await
            }
            AccessChange::ReassignOwned(from, to) => self.reassign_owned(from, to).await,
            AccessChange::LargeObjectOwner(oid, to) => {
                let object = self.large_object(Oid(*oid)).await?;
                self.rights().check_owner(&object)?;
                self.change_owner(object, to)
            }
            AccessChange::DropOwned(roles, cascade) => self.drop_owned(roles, *cascade).await,
            AccessChange::HostRules(text) => self.set_host_rules(text.clone()),
            AccessChange::SystemSetting(variable) => self.set_system_variable(
                variable
                    .as_ref()
                    .map(|(name, values)| (&**name, values.as_deref())),
            ),
        }
    }

    /// The role that a statement names. PUBLIC is none.
    pub(crate) fn role(&self, name: &RoleName) -> Result<&RoleDesc, SqlError> {
        let roles = &self.catalog().roles;
        let oid = match name {
            RoleName::Named(name) => return roles.named(name),
            RoleName::Public => return roles.named("public"),
            RoleName::Current => self.user(),
            RoleName::Session => self.runner.values.identity.session.0,
        };
        roles.get(oid).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("invalid role OID: {}", oid.0),
            )
        })
    }

    fn alterable_role(&self, name: &RoleName) -> Result<RoleDesc, SqlError> {
        let role = self.role(name)?;
        check_not_reserved(&role.name, "Cannot alter reserved roles.").map(|()| role.clone())
    }

    fn may_create_roles(&self) -> bool {
        self.rights().has_attribute(|own| own.creates_roles)
    }

    /// Fails with `message` if `is_needed` and the current role is no superuser.
    fn check_superuser_if(&self, is_needed: bool, message: &str) -> Result<(), SqlError> {
        match is_needed && !self.rights().is_superuser() {
            true => Err(denied(format!("must be superuser to {message}"))),
            false => Ok(()),
        }
    }

    fn check_role_name_unused(&self, name: &str) -> Result<(), SqlError> {
        if self.catalog().roles.named(name).is_ok() {
            let message = format!("role \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    async fn create_role(&mut self, name: &str, options: &[RoleOption]) -> Result<(), SqlError> {
        for (flag, holders) in SUPERUSER_FLAGS {
            self.check_superuser_if(
                flag_among(options, flag) == Some(true),
                &format!("create {holders}"),
            )?;
        }
        if !self.may_create_roles() {
            return Err(denied("permission denied to create role"));
        }
        check_new_name(name)?;
        self.check_role_name_unused(name)?;
        let role = RoleDesc::new(self.new_oid().await?, name);
        self.put_with_options(role, options)
    }

    fn alter_role(&mut self, role: RoleDesc, options: &[RoleOption]) -> Result<(), SqlError> {
        let changes = |flag| flag_among(options, flag).is_some();
        let about_superuser = "alter superuser roles or change superuser attribute";
        self.check_superuser_if(
            role.is_superuser || changes(RoleFlag::Superuser),
            about_superuser,
        )?;
        let about_replication = "alter replication roles or change replication attribute";
        self.check_superuser_if(
            role.replicates || changes(RoleFlag::Replication),
            about_replication,
        )?;
        self.check_superuser_if(changes(RoleFlag::BypassRls), "change bypassrls attribute")?;
        let is_own_password =
            role.oid == self.user() && matches!(options, [RoleOption::Password(_)]);
        if !is_own_password && !self.may_create_roles() {
            return Err(denied("permission denied"));
        }
        // Background jobs and the administrative commands run as this role.
        if role.oid == POSTGRES_ROLE && flag_among(options, RoleFlag::Superuser) == Some(false) {
            return Err(SqlError::unsupported("NOSUPERUSER for the first superuser")
                .with_hint("Use NOLOGIN to keep clients from using it."));
        }
        self.put_with_options(role, options)
    }

    /// Stores a role with its options applied.
    fn put_with_options(
        &mut self,
        mut role: RoleDesc,
        options: &[RoleOption],
    ) -> Result<(), SqlError> {
        for option in options {
            self.set_attribute(&mut role, option)?;
        }
        let (oid, name) = (role.oid, RoleName::Named(role.name.clone()));
        self.change.put_role(role)?;
        let adding = |grantees: &[RoleName], has_option| GrantMode {
            is_grant: true,
            has_option,
            cascade: false,
            grantees: grantees.to_vec(),
            grantor: None,
            inherits: None,
        };
        options.iter().try_for_each(|option| match option {
            RoleOption::Members(members) => self.change_members(oid, &adding(members, false)),
            RoleOption::Admins(members) => self.change_members(oid, &adding(members, true)),
            RoleOption::InRoles(groups) => groups.iter().try_for_each(|group| {
                self.change_members(
                    self.role(group)?.oid,
                    &adding(std::slice::from_ref(&name), false),
                )
            }),
            _ => Ok(()),
        })
    }

    fn set_attribute(&mut self, role: &mut RoleDesc, option: &RoleOption) -> Result<(), SqlError> {
        match option {
            RoleOption::Flag(flag, is_on) => {
                *match flag {
                    RoleFlag::Superuser => &mut role.is_superuser,
                    RoleFlag::Inherit => &mut role.inherits,
                    RoleFlag::CreateRole => &mut role.creates_roles,
                    RoleFlag::CreateDb => &mut role.creates_databases,
                    RoleFlag::Login => &mut role.can_log_in,
                    RoleFlag::Replication => &mut role.replicates,
                    RoleFlag::BypassRls => &mut role.bypasses_row_security,
                } = *is_on;
            }
            RoleOption::ConnectionLimit(limit) => {
                let message = format!("invalid connection limit: {limit}");
                let valid = i32::try_from(*limit).ok().filter(|limit| *limit >= -1);
                role.connection_limit = valid
                    .ok_or_else(|| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))?;
            }
            RoleOption::Password(None) => role.password = None,
            RoleOption::Password(Some(password)) => role.password = self.verifier_of(password)?,
            RoleOption::ValidUntil(text) => {
                let eval = self.runner.eval(&self.change.snapshot_so_far());
                role.valid_until = Some(parse_timestamptz(text, &*eval)?);
            }
            RoleOption::InRoles(_) | RoleOption::Members(_) | RoleOption::Admins(_) => {}
        }
        Ok(())
    }

    /// What is stored of a password. A client may send that itself, as psql's `\password` and pg_dumpall do.
    fn verifier_of(&mut self, password: &str) -> Result<Option<String>, SqlError> {
        if password.is_empty() {
            let message = "empty string is not a valid password, clearing password";
            self.notice(SqlState::SUCCESSFUL_COMPLETION, message.to_owned());
            return Ok(None);
        }
        let is_md5 = |hash: &str| {
            hash.len() == 32 && hash.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
        };
        let verifier = match Verifier::parse(password) {
            Some(verifier) => verifier,
            None if password.strip_prefix("md5").is_some_and(is_md5)
                || self.runner.values.value("password_encryption") == Some("md5") =>
            {
                return Err(SqlError::unsupported("an MD5 password").with_hint(
                    "Set the password again, with password_encryption set to scram-sha-256.",
                ));
            }
            None => Verifier::of_password(password),
        };
        let login = &self.catalog().roles.login;
        if login.secret.is_empty() {
            let secret = rand::random::<[u8; 32]>().to_vec();
            self.change.put_login(LoginDesc {
                secret,
                ..login.clone()
            })?;
        }
        Ok(Some(verifier.to_string()))
    }

    fn rename_role(&mut self, role: RoleDesc, to: &str) -> Result<(), SqlError> {
        let identity = &self.runner.values.identity;
        for (own, which) in [
            (identity.session.0, "session"),
            (identity.current(), "current"),
        ] {
            if role.oid == own {
                let message = format!("{which} user cannot be renamed");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        check_new_name(&role.name)?;
        check_new_name(to)?;
        self.check_role_name_unused(to)?;
        self.check_superuser_if(role.is_superuser, "rename superusers")?;
        if !self.may_create_roles() {
            return Err(denied("permission denied to rename role"));
        }
        self.change.put_role(RoleDesc {
            name: to.to_owned(),
            ..role
        })
    }

    /// ALTER ROLE SET and RESET; no `variable` means RESET ALL.
    fn set_for_role(
        &mut self,
        mut role: RoleDesc,
        database: Option<&str>,
        variable: Option<&(String, Option<Vec<SetValue>>)>,
    ) -> Result<(), SqlError> {
        self.check_superuser_if(role.is_superuser, "alter superusers")?;
        if role.oid != self.user() && !self.may_create_roles() {
            return Err(denied("permission denied"));
        }
        let database = database
            .map(|name| self.catalog().databases.named(name))
            .transpose()?;
        let settings = role
            .settings
            .entry(database.map_or(0, |database| database.oid.0))
            .or_default();
        let variable = variable.map(|(name, values)| (name.as_str(), values.as_deref()));
        self.store_setting(settings, variable)?;
        role.settings.retain(|_, settings| !settings.is_empty());
        self.change.put_role(role)
    }

    fn comment_on_role(&mut self, name: &str, comment: Option<String>) -> Result<(), SqlError> {
        let role = self.catalog().roles.named(name)?.clone();
        if role.is_superuser && !self.rights().is_superuser() {
            return Err(denied("must be superuser"));
        }
        if !self.may_create_roles() {
            return Err(denied("must have CREATEROLE privilege"));
        }
        self.change.put_role(RoleDesc { comment, ..role })
    }

    async fn drop_roles(&mut self, names: &[RoleName], if_exists: bool) -> Result<(), SqlError> {
        if !self.may_create_roles() {
            return Err(denied("permission denied to drop role"));
        }
        for name in names {
            let role = match (name, self.role(name)) {
                (RoleName::Named(_), Ok(role)) => role.clone(),
                (RoleName::Named(_), Err(error)) if if_exists => {
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    );
                    continue;
                }
                (RoleName::Named(_), Err(error)) => return Err(error),
                _ => {
                    let message = "cannot use special role specifier in DROP ROLE";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
            };
            self.check_droppable(&role).await?;
            let is_member =
                |other: &&RoleDesc| other.member_of.iter().any(|of| of.role == role.oid);
            for mut member in Vec::from_iter(self.catalog().roles.all().filter(is_member).cloned())
            {
                member.member_of.retain(|of| of.role != role.oid);
                self.change.put_role(member)?;
            }
            self.change.remove_role(role.oid)?;
        }
        Ok(())
    }

    async fn check_droppable(&mut self, role: &RoleDesc) -> Result<(), SqlError> {
        let identity = &self.runner.values.identity;
        for (own, which) in [
            (identity.current(), "current"),
            (identity.session.0, "session"),
        ] {
            if role.oid == own {
                return Err(SqlError::new(
                    SqlState::OBJECT_IN_USE,
                    format!("{which} user cannot be dropped"),
                ));
            }
        }
        self.check_superuser_if(role.is_superuser, "drop superusers")?;
        if role.oid.0 < FIRST_USER_OID {
            let message = format!(
                "cannot drop role {} because it is required by the database system",
                role.name
            );
            return Err(SqlError::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                message,
            ));
        }
        self.check_role_unused(role).await
    }

    /// Adds members to a role, or removes them.
    fn change_members(&mut self, group: Oid, mode: &GrantMode) -> Result<(), SqlError> {
        let grantor = mode
            .grantor
            .as_ref()
            .map_or(Ok(self.user()), |name| self.role(name).map(|role| role.oid))?;
        let members: Result<Vec<Oid>, _> = mode
            .grantees
            .iter()
            .map(|name| self.role(name).map(|role| role.oid))
            .collect();
        let (members, name) = (members?, self.catalog().roles.name_of(group));
        self.check_superuser_if(
            self.catalog().rights(group).is_superuser(),
            "alter superusers",
        )?;
        if !self.may_create_roles() && !self.rights().is_admin_of(group) {
            return Err(denied(format!("must have admin option on role \"{name}\"")));
        }
        self.check_superuser_if(mode.is_grant && grantor != self.user(), "set grantor")?;
        for member in members {
            let Some(mut member) = self.catalog().roles.get(member).cloned() else {
                continue;
            };
            let old = member.member_of.iter().find(|of| of.role == group).copied();
            member.member_of.retain(|of| of.role != group);
            let is_member = |is: &str| {
                format!(
                    "role \"{}\" is {is} a member of role \"{name}\"",
                    member.name
                )
            };
            let new = match old {
                Some(old) if mode.is_grant && (old.is_admin || !mode.has_option) => {
                    self.notice(SqlState::SUCCESSFUL_COMPLETION, is_member("already"));
                    continue;
                }
                None if !mode.is_grant => {
                    self.warn(SqlState::WARNING, is_member("not"));
                    continue;
                }
                Some(old) if !mode.is_grant => mode.has_option.then_some(Membership {
                    is_admin: false,
                    ..old
                }),
                _ => {
                    self.check_may_join(&member, group)?;
                    Some(Membership {
                        role: group,
                        grantor,
                        is_admin: mode.has_option,
                    })
                }
            };
            member.member_of.extend(new);
            self.change.put_role(member)?;
        }
        Ok(())
    }

    /// Refuses a cycle of memberships, and any that involves `pg_database_owner`.
    fn check_may_join(&self, member: &RoleDesc, group: Oid) -> Result<(), SqlError> {
        let roles = &self.catalog().roles;
        let (state, message) = if group == DATABASE_OWNER {
            (
                SqlState::INTERNAL_ERROR,
                "role \"pg_database_owner\" cannot have explicit members".to_owned(),
            )
        } else if member.oid == DATABASE_OWNER {
            (
                SqlState::INTERNAL_ERROR,
                "role \"pg_database_owner\" cannot be a member of any role".to_owned(),
            )
        } else if roles.reached_from(group, false, None).contains(&member.oid) {
            let message = format!(
                "role \"{}\" is a member of role \"{}\"",
                roles.name_of(group),
                member.name
            );
            (SqlState::INVALID_GRANT_OPERATION, message)
        } else {
            return Ok(());
        };
        Err(SqlError::new(state, message))
    }

    fn set_host_rules(&mut self, text: Option<String>) -> Result<(), SqlError> {
        if !self.rights().is_superuser() {
            return Err(denied(
                "permission denied to set parameter \"pontoon.host_rules\"",
            ));
        }
        if let Some(text) = &text
            && host_rules::parse(text)?
                .iter()
                .all(|rule| rule.addresses.is_none())
        {
            return Err(SqlError::new(
                SqlState::CONFIG_FILE_ERROR,
                "the host rules match no client",
            )
            .with_hint("ALTER SYSTEM RESET pontoon.host_rules restores the default rules."));
        }
        self.change.put_login(LoginDesc {
            host_rules: text,
            ..self.catalog().roles.login.clone()
        })
    }

    fn set_system_variable(
        &mut self,
        variable: Option<(&str, Option<&[SetValue]>)>,
    ) -> Result<(), SqlError> {
        match variable {
            _ if !self.rights().is_superuser() => {
                return Err(denied("permission denied to perform ALTER SYSTEM"));
            }
            Some((name, _)) if is_role_variable(name) || is_mode_variable(name) => {
                return Err(SqlError::new(
                    SqlState::CANT_CHANGE_RUNTIME_PARAM,
                    format!("parameter \"{name}\" cannot be changed"),
                ));
            }
            _ => self.require_server_code()?,
        }
        let mut login = self.catalog().roles.login.clone();
        let old = default_replicas(&login.settings);
        match variable {
            Some((name, values))
                if let Some(own) = variables::OF_CLUSTER
                    .into_iter()
                    .find(|own| name.eq_ignore_ascii_case(own)) =>
            {
                self.engine().require_change_stream()?;
                let value = values.map_or(Ok(None), |values| join_set_values(name, values))?;
                let setting = value.map(|value| (own.to_owned(), value));
                Settings::new(setting.as_slice())?;
                login.settings.retain(|(known, _)| known != own);
                login.settings.extend(setting);
            }
            _ => self.set_variable_or_replicas(&mut login.settings, variable)?,
        }
        let new = default_replicas(&login.settings);
        if old != new {
            self.put_cluster_replicas(new)?;
        }
        self.change.put_login(login)
    }
}
