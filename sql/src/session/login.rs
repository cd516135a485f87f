//! Admits a client: finds what the host rules demand of it, and then opens its session.
//!
//! The server calls [`SessionSource::login`], obtains the client's proof, and passes the [`Login`] to
//! [`SessionSource::open_session`]. Both steps use one snapshot of the roles.
//!
//! Invariant: until the proof is checked, a role that does not exist, has no password or has an expired one is
//! treated as one with an unknown password.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::host_rules::{AuthMethod, CertificateDemand, LoginRequest};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::role::{RoleDesc, Roles};
use pontoon_catalog::access::verifier::Verifier;
use pontoon_catalog::database::DatabaseDesc;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::relations::placement::default_replicas;
use pontoon_catalog::settings::values::{SessionRoles, Settings};
use pontoon_catalog::settings::variables::{DEFAULT_REPLICAS, check_settable};
use pontoon_catalog::store::cache::SharedObjects;
use pontoon_engine::context::{SharedSession, now_micros};
use pontoon_engine::identity::is_role_variable;
use pontoon_engine::node::{Engine, SessionStart};
use pontoon_exec::peers::BackendsRequest;
use pontoon_types::acl::POSTGRES_ROLE;
use tokio::time::timeout;

use super::operator::operator_session;
use super::state::Session;

/// How long a login that needs no proof waits for the current roles. After that it uses the cached ones, so that
/// a partitioned node still accepts its operator.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// The clients that a node's flags admit beyond the host rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoginFlags {
    /// Under the default rules, every client counts as one on loopback.
    pub is_insecure: bool,
    /// A client on loopback needs no proof, whatever the rules say.
    pub trusts_loopback: bool,
}

/// What a client must prove.
pub struct Login {
    /// That it knows the password of this verifier.
    pub password: Option<Verifier>,
    /// That it has such a certificate.
    pub certificate: Option<CertificateDemand>,
    /// Its role is a superuser.
    pub is_superuser: bool,
    objects: SharedObjects,
}

pub(super) fn refused(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
}

/// The verifier against which a client proves that it is `user`. Without a valid password it accepts nothing.
pub(super) fn verifier_of(roles: &Roles, user: &str) -> Verifier {
    let role = roles.named(user).ok();
    // Computed for every role, so that the time does not tell whether it exists.
    let mock = Verifier::mock(user, &roles.login.secret);
    let stored = role.and_then(|role| role.password.as_deref());
    let mut verifier = stored.and_then(Verifier::parse).unwrap_or(mock);
    if role.is_some_and(has_expired_password) {
        verifier.invalidate();
    }
    verifier
}

pub(super) fn has_expired_password(role: &RoleDesc) -> bool {
    role.valid_until.is_some_and(|until| until < now_micros())
}

/// The role `user`, if it may log in.
pub(super) fn login_role<'a>(roles: &'a Roles, user: &str) -> Result<&'a RoleDesc, SqlError> {
    let role = roles
        .named(user)
        .map_err(|error| refused(error.message.to_string()))?;
    match role.can_log_in {
        true => Ok(role),
        false => Err(refused(format!(
            "role \"{user}\" is not permitted to log in"
        ))),
    }
}

impl Login {
    /// A login that needs no proof.
    pub(super) fn trusted(objects: SharedObjects, user: &str) -> Self {
        let is_superuser = objects
            .roles
            .named(user)
            .is_ok_and(|role| role.is_superuser);
        Self {
            password: None,
            certificate: None,
            is_superuser,
            objects,
        }
    }

    pub(super) fn under_rules(
        objects: SharedObjects,
        request: &LoginRequest<'_>,
        flags: LoginFlags,
    ) -> Result<Self, SqlError> {
        let LoginRequest {
            user,
            database,
            address,
            is_encrypted,
        } = *request;
        let mut login = Self::trusted(objects, user);
        let (roles, address) = (&login.objects.roles, address.to_canonical());
        if flags.trusts_loopback && address.is_loopback() {
            return Ok(login);
        }
        let has_default_rules = roles.login.host_rules.is_none();
        let counted_address = if flags.is_insecure && has_default_rules {
            Ipv4Addr::LOCALHOST.into()
        } else {
            address
        };
        let encryption = if is_encrypted {
            "SSL encryption"
        } else {
            "no encryption"
        };
        let client = || {
            format!("host \"{address}\", user \"{user}\", database \"{database}\", {encryption}")
        };
        let Some(rule) = roles.rule_for(&LoginRequest {
            address: counted_address,
            ..*request
        })?
        else {
            let error = refused(format!("no pg_hba.conf entry for {}", client()));
            return Err(match has_default_rules {
                true => {
                    error.with_hint("Clients on other machines need TLS, as with sslmode=require.")
                }
                false => error,
            });
        };
        let role = roles.named(user).ok();
        let stored = role.and_then(|role| role.password.as_deref());
        login.certificate = rule.certificate;
        match rule.method {
            AuthMethod::Reject => {
                return Err(refused(format!(
                    "pg_hba.conf rejects connection for {}",
                    client()
                )));
            }
            AuthMethod::Trust => {}
            AuthMethod::ScramIfSet if stored.is_none() => {}
            AuthMethod::Scram | AuthMethod::ScramIfSet => {
                login.password = Some(verifier_of(roles, user));
            }
        }
        Ok(login)
    }
}

/// Opens sessions, and sets what the first ones need.
pub trait SessionSource {
    /// What a client must prove.
    ///
    /// # Errors
    /// `28000` if the host rules refuse it.
    fn login<'a>(
        &'a self,
        request: &'a LoginRequest<'_>,
        flags: LoginFlags,
    ) -> BoxFuture<'a, Result<Login, SqlError>>;

    /// Opens a session for a caller within the process, which needs no proof.
    fn session(
        self: &Arc<Self>,
        start: SessionStart,
    ) -> impl Future<Output = Result<Session, SqlError>>;

    /// Opens the session of a client that has proved what its `login` demands.
    fn open_session(
        self: &Arc<Self>,
        login: Login,
        start: SessionStart,
    ) -> BoxFuture<'_, Result<Session, SqlError>>;

    /// Whether the first superuser has a password.
    fn has_first_password(&self) -> BoxFuture<'_, Result<bool, SqlError>>;

    /// Sets the password of the first superuser.
    fn set_first_password<'a>(
        self: &'a Arc<Self>,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), SqlError>>;

    /// Makes an isolation level the default of all new sessions of the cluster, unless it is already.
    fn set_default_isolation(
        self: &Arc<Self>,
        level: &'static str,
    ) -> BoxFuture<'_, Result<(), SqlError>>;
}

impl SessionSource for Engine {
    fn login<'a>(
        &'a self,
        request: &'a LoginRequest<'_>,
        flags: LoginFlags,
    ) -> BoxFuture<'a, Result<Login, SqlError>> {
        Box::pin(async move {
            let is_near = flags.is_insecure || request.address.to_canonical().is_loopback();
            let cached =
                is_near.then(|| Login::under_rules(self.catalogs.latest_shared(), request, flags));
            let cached = cached.and_then(Result::ok).filter(|login| {
                let SharedObjects { databases, roles } = &login.objects;
                let is_known =
                    roles.named(request.user).is_ok() && databases.named(request.database).is_ok();
                is_known && login.password.is_none() && login.certificate.is_none()
            });
            let current = current_shared_objects(self);
            let current = match cached {
                None => current.await?,
                Some(cached) => match timeout(REFRESH_TIMEOUT, current).await {
                    Ok(Ok(current)) => current,
                    _ => return Ok(cached),
                },
            };
            Login::under_rules(current, request, flags)
        })
    }

    async fn session(self: &Arc<Self>, start: SessionStart) -> Result<Session, SqlError> {
        let login = Login::trusted(current_shared_objects(self).await?, &start.user);
        self.open_session(login, start).await
    }

    fn open_session(
        self: &Arc<Self>,
        login: Login,
        start: SessionStart,
    ) -> BoxFuture<'_, Result<Session, SqlError>> {
        Box::pin(async move {
            let SharedObjects { databases, roles } = login.objects.clone();
            let role = login_role(&roles, &start.user)?;
            let database = databases.named(&start.database)?;
            let catalog = login.objects.snapshot(database.oid);
            check_connectable(&catalog, role, &database)?;
            let mut shared = shared_session(self, &catalog, role, &database, &start)?;
            shared.connection = start.endpoints.map(|ends| (ends, now_micros()));
            shared.encryption.clone_from(&start.encryption);
            let session = Session::new(shared);
            check_connection_limits(&session.shared, role, &database).await?;
            Ok(session)
        })
    }

    fn has_first_password(&self) -> BoxFuture<'_, Result<bool, SqlError>> {
        Box::pin(async move {
            let roles = current_shared_objects(self).await?.roles;
            Ok(roles
                .get(POSTGRES_ROLE)
                .is_some_and(|role| role.password.is_some()))
        })
    }

    fn set_first_password<'a>(
        self: &'a Arc<Self>,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let verifier =
                Verifier::parse(password).unwrap_or_else(|| Verifier::of_password(password));
            let mut session = operator_session(self)?;
            for statement in
                session.split(&format!("ALTER ROLE CURRENT_USER PASSWORD '{verifier}'"))?
            {
                session.run(&statement, true).await?;
            }
            session.finish().await
        })
    }

    fn set_default_isolation(
        self: &Arc<Self>,
        level: &'static str,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        const VARIABLE: &str = "default_transaction_isolation";
        Box::pin(async move {
            let roles = current_shared_objects(self).await?.roles;
            if roles
                .login
                .settings
                .iter()
                .any(|(name, value)| name == VARIABLE && value == level)
            {
                return Ok(());
            }
            let mut session = operator_session(self)?;
            for statement in session.split(&format!("ALTER SYSTEM SET {VARIABLE} = '{level}'"))? {
                session.run(&statement, true).await?;
            }
            session.finish().await
        })
    }
}

pub(super) async fn current_shared_objects(engine: &Engine) -> Result<SharedObjects, SqlError> {
    engine.catalogs.shared(&engine.begin_reading().await?).await
}

/// The state of a new session. The client's variables override those of the role, and these the database's.
fn shared_session(
    engine: &Arc<Engine>,
    catalog: &CatalogSnapshot,
    role: &RoleDesc,
    database: &DatabaseDesc,
    start: &SessionStart,
) -> Result<SharedSession, SqlError> {
    start
        .settings
        .iter()
        .try_for_each(|(name, _)| check_settable(name, role.is_superuser))?;
    let of_role = [0, database.oid.0].map(|database| role.settings.get(&database));
    let stored = catalog
        .roles
        .login
        .settings
        .iter()
        .chain(&database.settings)
        .chain(of_role.into_iter().flatten().flatten());
    let assigned = stored.clone().filter(|(name, _)| name != DEFAULT_REPLICAS);
    let all = assigned.chain(&start.settings);
    let mut settings = Settings::new(&Vec::from_iter(
        all.filter(|(name, _)| !is_role_variable(name)).cloned(),
    ))?;
    let of_cluster = || default_replicas(&catalog.roles.login.settings);
    if let Some(replicas) = default_replicas(&database.settings).or_else(of_cluster) {
        settings.show_replicas(replicas);
    }
    let (session, is_superuser) = ((role.oid, role.name.clone()), role.is_superuser);
    settings.assume(
        &SessionRoles {
            definer: None,
            session,
            role: None,
            is_superuser,
        },
        false,
    );
    settings.keep_as_start();
    let shared = SharedSession::new(Arc::clone(engine), database.oid, start.pid, settings);
    for (name, value) in &start.settings {
        shared.note_assignment(name, Some(value));
    }
    for (name, value) in stored.filter(|(name, _)| is_role_variable(name)) {
        if let Err(mut error) = shared.assign(name, Some(value), false, catalog) {
            error.0.severity = Severity::Warning;
            shared.notice(error);
        }
    }
    for (name, value) in start
        .settings
        .iter()
        .filter(|(name, _)| is_role_variable(name))
    {
        shared.assign(name, Some(value), false, catalog)?;
    }
    shared.settings().keep_as_start();
    Ok(shared)
}

pub(super) fn check_connectable(
    catalog: &CatalogSnapshot,
    role: &RoleDesc,
    database: &DatabaseDesc,
) -> Result<(), SqlError> {
    let name = &database.name;
    if !database.allows_connections {
        let message = format!("database \"{name}\" is not currently accepting connections");
        return Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    catalog
        .rights(role.oid)
        .check_database(Privileges::CONNECT)
        .map_err(|_| {
            denied(format!("permission denied for database \"{name}\""))
                .with_detail("User does not have CONNECT privilege.")
        })
}

/// Fails if the cluster now has too many sessions of the role or in the database. Each session counts itself,
/// so of two that compete for the last place both may fail, but not both succeed.
async fn check_connection_limits(
    shared: &SharedSession,
    role: &RoleDesc,
    database: &DatabaseDesc,
) -> Result<(), SqlError> {
    let limits =
        [role.connection_limit, database.connection_limit].map(|limit| usize::try_from(limit).ok());
    if role.is_superuser || limits == [None; 2] {
        return Ok(());
    }
    let all = shared.backends(BackendsRequest::default()).await;
    let counts = [
        (
            "role",
            &role.name,
            all.iter()
                .filter(|backend| backend.role == role.oid)
                .count(),
        ),
        (
            "database",
            &database.name,
            all.iter()
                .filter(|backend| backend.database == database.oid)
                .count(),
        ),
    ];
    for (limit, (kind, name, count)) in limits.into_iter().zip(counts) {
        if limit.is_some_and(|limit| count > limit) {
            let message = format!("too many connections for {kind} \"{name}\"");
            return Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message));
        }
    }
    Ok(())
}
