//! The AST of statements about roles, privileges and host rules. Names are unresolved.

use pontoon_base::privileges::AclClass;
use sqlparser::ast::Ident;

use crate::ddl::function::RoutineKeyword;
use crate::statement::{Name, SetValue};

/// How a statement names a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleName {
    /// By its name.
    Named(String),
    /// CURRENT_USER or CURRENT_ROLE.
    Current,
    /// SESSION_USER.
    Session,
    /// PUBLIC.
    Public,
}

/// An option of CREATE ROLE or ALTER ROLE.
#[derive(Debug, Clone)]
pub enum RoleOption {
    /// An attribute that is on or off.
    Flag(RoleFlag, bool),
    /// CONNECTION LIMIT.
    ConnectionLimit(i64),
    /// PASSWORD; `None` for NULL.
    Password(Option<String>),
    /// VALID UNTIL.
    ValidUntil(String),
    /// IN ROLE.
    InRoles(Vec<RoleName>),
    /// ROLE.
    Members(Vec<RoleName>),
    /// ADMIN.
    Admins(Vec<RoleName>),
}

/// An attribute of a role, named as its keyword.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleFlag {
    /// SUPERUSER.
    Superuser,
    /// INHERIT.
    Inherit,
    /// CREATEROLE.
    CreateRole,
    /// CREATEDB.
    CreateDb,
    /// LOGIN.
    Login,
    /// REPLICATION.
    Replication,
    /// BYPASSRLS.
    BypassRls,
}

/// What ALTER ROLE changes.
#[derive(Debug, Clone)]
pub enum RoleChange {
    /// Its attributes.
    Options(Vec<RoleOption>),
    /// RENAME TO.
    Rename(String),
    /// SET or RESET of a variable for its future sessions, perhaps in one database. No variable means ALL.
    Set(Option<String>, Option<(String, Option<Vec<SetValue>>)>),
}

/// Whether a statement grants or revokes, and how.
#[derive(Debug, Clone)]
pub struct GrantMode {
    pub is_grant: bool,
    /// WITH GRANT OPTION or WITH ADMIN OPTION; a REVOKE removes only that option.
    pub has_option: bool,
    pub cascade: bool,
    pub grantees: Vec<RoleName>,
    /// GRANTED BY.
    pub grantor: Option<RoleName>,
    /// WITH INHERIT, of a membership.
    pub inherits: Option<bool>,
}

/// A privilege in GRANT or REVOKE.
#[derive(Debug, Clone)]
pub struct PrivilegeName {
    /// `None` for ALL.
    pub name: Option<String>,
    pub columns: Vec<Ident>,
}

/// The objects of GRANT or REVOKE.
#[derive(Debug, Clone)]
pub enum GrantTarget {
    /// Objects by name.
    Objects(AclClass, Vec<Name>),
    /// Domains by name.
    Domains(Vec<Name>),
    /// Large objects, by their OIDs.
    LargeObjects(Vec<u32>),
    /// Functions by signature.
    Functions(Vec<super::function::FunctionSignature>),
    /// ALL FUNCTIONS or ALL PROCEDURES IN SCHEMA.
    RoutinesInSchemas(RoutineKeyword, Vec<Ident>),
    /// All objects of a class in these schemas.
    InSchemas(AclClass, Vec<Ident>),
    /// ALTER DEFAULT PRIVILEGES: the objects that roles will create, perhaps in some schemas.
    Future(AclClass, Vec<RoleName>, Vec<Ident>),
}

/// A statement that changes roles, privileges or host rules.
#[derive(Debug, Clone)]
pub enum AccessChange {
    /// CREATE ROLE, USER or GROUP.
    CreateRole(String, Vec<RoleOption>),
    /// ALTER ROLE.
    AlterRole(RoleName, RoleChange),
    /// DROP ROLE, and whether it has IF EXISTS.
    DropRoles(Vec<RoleName>, bool),
    /// COMMENT ON ROLE.
    CommentOnRole(String, Option<String>),
    /// GRANT or REVOKE of roles, and its command tag: ALTER GROUP is another spelling.
    Membership(Vec<String>, GrantMode, &'static str),
    /// GRANT or REVOKE of privileges.
    Privileges(Vec<PrivilegeName>, GrantTarget, GrantMode),
    /// REASSIGN OWNED.
    ReassignOwned(Vec<RoleName>, RoleName),
    /// DROP OWNED, and whether it has CASCADE.
    DropOwned(Vec<RoleName>, bool),
    /// ALTER LARGE OBJECT ... OWNER TO.
    LargeObjectOwner(u32, RoleName),
    /// ALTER SYSTEM SET of the host rules; `None` for RESET.
    HostRules(Option<String>),
    /// ALTER SYSTEM for any other variable; `None` is RESET ALL.
    SystemSetting(Option<(String, Option<Vec<SetValue>>)>),
}

impl AccessChange {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        match self {
            Self::CreateRole(..) => "CREATE ROLE",
            Self::AlterRole(..) => "ALTER ROLE",
            Self::DropRoles(..) => "DROP ROLE",
            Self::CommentOnRole(..) => "COMMENT",
            Self::Membership(.., tag) => tag,
            Self::Privileges(_, GrantTarget::Future(..), _) => "ALTER DEFAULT PRIVILEGES",
            Self::Privileges(.., mode) if mode.is_grant => "GRANT",
            Self::Privileges(..) => "REVOKE",
            Self::ReassignOwned(..) => "REASSIGN OWNED",
            Self::LargeObjectOwner(..) => "ALTER LARGE OBJECT",
            Self::DropOwned(..) => "DROP OWNED",
            Self::HostRules(_) | Self::SystemSetting(_) => "ALTER SYSTEM",
        }
    }
}
