//! The roles of a session at work: SET ROLE and SET SESSION AUTHORIZATION, the search path that a role sees, and
//! the rights of a transaction that reads the past.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::values::{SessionRoles, SettingValues};
use pontoon_catalog::settings::variables::needs_superuser;
use pontoon_kv::Txn;
use pontoon_types::Oid;

use super::context::SharedSession;
use super::run::Runner;

const ROLE: &str = "role";
const SESSION_AUTHORIZATION: &str = "session_authorization";

/// Whether a variable names a role of the session.
pub fn is_role_variable(name: &str) -> bool {
    [ROLE, SESSION_AUTHORIZATION]
        .iter()
        .any(|own| own.eq_ignore_ascii_case(name))
}

/// Code that runs in the name of its owner must not return to the session's own role.
pub(super) fn check_role_may_change(
    identity: &SessionRoles,
    variable: &str,
) -> Result<(), SqlError> {
    if identity.definer.is_some() && is_role_variable(variable) {
        return Err(denied(format!(
            "cannot set parameter \"{variable}\" within security-definer function"
        )));
    }
    Ok(())
}

/// Whether the catalog decides if a session may set a variable.
pub fn is_guarded_variable(name: &str) -> bool {
    is_role_variable(name) || needs_superuser(name)
}

/// The values with only those schemas on the search path on which the current role has USAGE.
pub fn with_usable_path(
    mut values: Arc<SettingValues>,
    catalog: &CatalogSnapshot,
) -> Arc<SettingValues> {
    let rights = catalog.rights(values.identity.current());
    let is_usable = |name: &String| {
        let schema = catalog.schema_named(name);
        schema.is_none_or(|schema| rights.check_schema(schema, Privileges::USAGE).is_ok())
    };
    if !rights.is_superuser() && !values.search_path.iter().all(is_usable) {
        let usable = values
            .search_path
            .iter()
            .filter(|name| is_usable(name))
            .cloned()
            .collect();
        Arc::make_mut(&mut values).search_path = usable;
    }
    values
}

impl SharedSession {
    /// Sets a variable for which [`is_role_variable`] holds; a `value` of `None` is RESET.
    pub(super) fn assign_role(
        &self,
        variable: &str,
        value: Option<&str>,
        local: bool,
        catalog: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        let mut settings = self.settings();
        check_role_may_change(&settings.current().identity, variable)?;
        let (start, session) = (
            settings.start_identity(),
            &settings.current().identity.session,
        );
        let (of_login, of_session) = (catalog.rights(self.login_role), catalog.rights(session.0));
        let named = |name: &str| match of_login.roles().named(name) {
            Ok(role) => Ok((role.oid, role.name.clone())),
            Err(error) => Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                error.0.message,
            )),
        };
        let (session, role) = match (variable.eq_ignore_ascii_case(ROLE), value) {
            (true, Some("none")) => (session.clone(), None),
            (true, None) => (session.clone(), start.role.clone()),
            (true, Some(name)) if of_session.is_member_of(named(name)?.0) => {
                (session.clone(), Some(named(name)?))
            }
            (true, Some(name)) => {
                return Err(denied(format!("permission denied to set role \"{name}\"")));
            }
            (false, None | Some("default")) => (start.session.clone(), None),
            (false, Some(name)) if named(name)?.0 == self.login_role || of_login.is_superuser() => {
                (named(name)?, None)
            }
            (false, Some(name)) => {
                return Err(denied(format!(
                    "permission denied to set session authorization \"{name}\""
                )));
            }
        };
        let is_superuser = catalog
            .rights(role.as_ref().unwrap_or(&session).0)
            .is_superuser();
        settings.assume(
            &SessionRoles {
                session,
                role,
                definer: None,
                is_superuser,
            },
            local,
        );
        Ok(())
    }

    /// The catalog of a transaction, with the current one attached if the transaction reads the past.
    pub async fn with_present(
        &self,
        catalog: Arc<CatalogSnapshot>,
        txn: &Txn,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if txn.options().as_of.or(txn.options().snapshot).is_none() {
            return Ok(catalog);
        }
        let present = async { self.catalog.load(&self.engine.begin_reading().await?).await };
        let present = present.boxed().await?;
        Ok(Arc::new(CatalogSnapshot {
            roles: Arc::clone(&present.roles),
            present: Some(present),
            ..CatalogSnapshot::clone(&catalog)
        }))
    }
}

impl Runner {
    /// The runner of work that a statement does in the name of another role.
    pub fn as_role(&self, role: Oid, catalog: &CatalogSnapshot) -> Self {
        Self {
            values: acting_as(&self.values, role, catalog),
            ..self.clone()
        }
    }
}

/// The values for work in the name of another role.
pub(super) fn acting_as(
    values: &SettingValues,
    role: Oid,
    catalog: &CatalogSnapshot,
) -> Arc<SettingValues> {
    let mut own = values.clone();
    own.set_identity(&SessionRoles {
        definer: Some((role, catalog.roles.name_of(role))),
        ..values.identity.clone()
    });
    with_usable_path(Arc::new(own), catalog)
}
