//! pg_shdepend: the dependencies on roles of the databases, and of the objects in this one.

use pontoon_base::error::SqlError;
use pontoon_catalog::access::role_use::{Dependent, RoleUse};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, FIRST_USER_OID};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use super::policies::PG_POLICY;
use super::roles::PG_AUTHID;
use crate::collations::PG_COLLATION;
use crate::compositions::class_of_function;
use crate::constraints::PG_NAMESPACE;
use crate::extension::PG_EXTENSION;
use crate::objects::PG_DATABASE;
use crate::relations::PG_CLASS;
use crate::row::*;
use crate::system::registered::PG_TYPE;

const PG_DEFAULT_ACL: u32 = 826;

/// The catalog table that lists an object, and its OID there.
fn address(dependent: &Dependent<'_>) -> (u32, Oid) {
    let class = match dependent {
        Dependent::Object(Securable::Relation(table)) if table.is_composite() => {
            return (PG_TYPE, table.oid.row_type().unwrap_or_default());
        }
        Dependent::Object(Securable::Relation(_) | Securable::Sequence(_))
        | Dependent::Column(..) => PG_CLASS,
        Dependent::Object(Securable::Type(_)) => PG_TYPE,
        Dependent::Object(Securable::Schema(_)) => PG_NAMESPACE,
        Dependent::Object(Securable::Database(_)) => PG_DATABASE,
        Dependent::Object(Securable::Function(own)) => class_of_function(own),
        Dependent::Object(Securable::Collation(_)) => PG_COLLATION,
        Dependent::Object(Securable::Extension(_)) => PG_EXTENSION,
        Dependent::Object(Securable::Replication(own)) => crate::replication::class_of(own),
        Dependent::Object(Securable::LargeObject(_)) => {
            pontoon_catalog::large_objects::PG_LARGEOBJECT
        }
        Dependent::Policy(..) => PG_POLICY,
        Dependent::DefaultAcl(_) => PG_DEFAULT_ACL,
    };
    (class, dependent.oid())
}

/// Like PostgreSQL's, it omits the roles that cannot be dropped.
pub(crate) fn pg_shdepend(s: &CatalogSnapshot, _: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let row = |used: RoleUse<'_>| {
        let (class, oid) = address(&used.dependent);
        let (attnum, kind) = match used.dependent {
            _ if used.is_owner => (0, "o"),
            Dependent::Policy(..) => (0, "r"),
            Dependent::Column(_, attnum) => (attnum, "a"),
            Dependent::Object(_) | Dependent::DefaultAcl(_) => (0, "a"),
        };
        vec![
            if class == PG_DATABASE {
                INVALID_OID
            } else {
                Datum::Oid(s.database)
            },
            fixed_oid(class),
            Datum::Oid(oid),
            Datum::Int4(attnum.into()),
            fixed_oid(PG_AUTHID),
            Datum::Oid(used.role),
            Datum::text(kind),
        ]
    };
    let uses = s.shared_role_uses().into_iter().chain(s.role_uses());
    Ok(uses
        .filter(|used| used.role.0 >= FIRST_USER_OID)
        .map(row)
        .collect())
}
