//! The functions `has_*_privilege` and `pg_has_role`.
//!
//! Their arguments are an optional role, an object, perhaps a column, and a list of privileges, of which one must
//! be held. A name that does not exist is an error, and an OID that does not exist gives NULL.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, Relation};
use pontoon_types::acl::{HeldPrivileges, PUBLIC_ROLE};
use pontoon_types::context::catalog::PrivilegeObject;
use pontoon_types::load::cataloged_function;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, io};

use crate::describe::{no_column, relation_named};
use crate::relations::attributes_of;
use crate::row::NULL;
use crate::system::system_tables::system_relation_name;
use crate::tables::TABLES;

/// What is held on an object; `None` if there is no such object.
type Found = Result<Option<HeldPrivileges>, SqlError>;

/// The items of a list of privileges, in upper case, each with whether it asks for the option to grant it.
fn listed(text: &str) -> impl Iterator<Item = (&str, String, bool)> {
    text.split(',').map(str::trim).map(|item| {
        let name = item.to_ascii_uppercase();
        let bare = name
            .strip_suffix(" WITH GRANT OPTION")
            .or(name.strip_suffix(" WITH ADMIN OPTION"));
        (item, bare.unwrap_or(&name).to_owned(), bare.is_some())
    })
}

fn unrecognized(item: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!("unrecognized privilege type: \"{item}\""),
    )
}

fn missing(state: SqlState, kind: &str, name: &str) -> SqlError {
    SqlError::new(state, format!("{kind} \"{name}\" does not exist"))
}

struct Inquiry<'a> {
    s: &'a CatalogSnapshot,
    cx: &'a dyn EvalContext,
    search_path: &'a [String],
    rights: Rights<'a>,
    object: &'a Datum,
}

impl Inquiry<'_> {
    /// The OID of the object; `by_name` resolves a name.
    fn oid(&self, by_name: impl FnOnce(&str) -> Result<Oid, SqlError>) -> Result<Oid, SqlError> {
        match self.object {
            Datum::Oid(oid) => Ok(*oid),
            name => by_name(name.as_str().unwrap_or_default()),
        }
    }

    /// The OID of an object whose name is the input of an OID alias type, such as `regclass`.
    fn oid_as(&self, alias: Oid) -> Result<Oid, SqlError> {
        self.oid(|name| match io::input(name, PgType::new(alias), self.cx)? {
            Datum::Oid(oid) => Ok(oid),
            _ => Ok(Oid::INVALID),
        })
    }

    fn relation_oid(&self) -> Result<Oid, SqlError> {
        self.oid(|name| relation_named(self.s, self.cx, self.search_path, name))
    }

    /// What is held on an object without a list: `of_public`, or everything by a superuser.
    fn of_built_in(&self, of_public: Privileges) -> HeldPrivileges {
        let is_superuser = self.rights.is_superuser();
        HeldPrivileges::new(
            if is_superuser {
                Privileges::ALL
            } else {
                of_public
            },
            is_superuser,
        )
    }

    /// For a kind of which only the `built_in` objects exist.
    fn among(&self, kind: &str, built_in: &[(u32, &str)], of_public: Privileges) -> Found {
        let oid = self.oid(|name| match built_in.iter().find(|(_, own)| *own == name) {
            Some((oid, _)) => Ok(Oid(*oid)),
            None => Err(missing(SqlState::UNDEFINED_OBJECT, kind, name)),
        })?;
        Ok(built_in
            .iter()
            .any(|(own, _)| *own == oid.0)
            .then(|| self.of_built_in(of_public)))
    }

    /// What is held on a relation. `on_table` computes that for a table or view.
    fn of_relation(&self, on_table: impl FnOnce(&Securable) -> Found) -> Found {
        let oid = self.relation_oid()?;
        if let Some(table) = TABLES.iter().find(|table| table.oid == oid) {
            let may_read = self.rights.check_catalog(table).is_ok();
            return Ok(Some(self.of_built_in(if may_read {
                Privileges::SELECT
            } else {
                Privileges::NONE
            })));
        }
        match self.s.relation(oid) {
            Some(Relation::Index(table, _) | Relation::Composite(table)) => {
                let is_owner = self.rights.has_privileges_of(table.owner);
                Ok(Some(HeldPrivileges::new(
                    if is_owner {
                        Privileges::ALL
                    } else {
                        Privileges::NONE
                    },
                    true,
                )))
            }
            Some(relation) => on_table(&relation.into()),
            None => Ok(system_relation_name(oid).map(|_| self.of_built_in(Privileges::NONE))),
        }
    }

    /// The attnum of a column that is given by its name or its number; `None` if the relation has no such number.
    fn attnum(&self, relation: Oid, column: &Datum) -> Result<Option<i16>, SqlError> {
        // Tools ask about each column of a table in turn, so the common case lists no others.
        let mut of_table = self
            .s
            .tables
            .get(&relation)
            .into_iter()
            .flat_map(|table| table.live_columns());
        let is_meant = |attnum: i16, name: &str| {
            column.as_str() == Some(name) || column.as_i64() == Some(attnum.into())
        };
        if let Some((_, own)) = of_table.find(|(_, own)| is_meant(own.attnum, &own.name)) {
            return Ok(Some(own.attnum));
        }
        let Some((_, relation_name, _)) = self.cx.catalog().relation_name(relation) else {
            return Ok(None);
        };
        let mut columns = attributes_of(self.s, self.cx, relation)?.into_iter();
        match (
            columns.find(|(attnum, name)| is_meant(*attnum, name)),
            column.as_str(),
        ) {
            (None, Some(name)) => Err(no_column(name, &relation_name)),
            (found, _) => Ok(found.map(|(attnum, _)| attnum)),
        }
    }

    /// What is held on a column, or on any.
    fn of_column(&self, column: Option<&Datum>) -> Found {
        let attnum = match column {
            Some(column) => match self.attnum(self.relation_oid()?, column)? {
                None => return Ok(None),
                found => found,
            },
            None => None,
        };
        self.of_relation(|relation| {
            let whole = self.rights.held(relation);
            Ok(Some(match (relation, attnum) {
                (Securable::Relation(table), Some(attnum)) => {
                    whole | self.rights.held_on_column(table, attnum)
                }
                (Securable::Relation(table), None) => self.rights.held_on_any_column(table),
                _ => whole,
            }))
        })
    }

    fn of_sequence(&self) -> Found {
        match self.s.relation(self.relation_oid()?) {
            Some(sequence @ Relation::Sequence(_)) => Ok(Some(self.rights.held(&sequence.into()))),
            Some(other) => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a sequence", other.name()),
            )),
            None => Ok(None),
        }
    }

    fn of_function(&self) -> Found {
        let oid = self.oid_as(Oid::REGPROCEDURE)?;
        Ok(match self.s.functions.get(&oid).cloned() {
            Some(own) => Some(self.rights.held(&Securable::Function(own))),
            None => cataloged_function(oid).map(|_| self.of_built_in(Privileges::EXECUTE)),
        })
    }

    fn of_type(&self) -> Found {
        let ty = self.oid_as(Oid::REGTYPE)?;
        Ok(match self.s.securable_of_type(ty) {
            Some(own) if matches!(own.grants(), Some((AclClass::Type, _))) => {
                Some(self.rights.held(&own))
            }
            None if registry().type_info(ty).is_none() => None,
            _ => Some(self.of_built_in(Privileges::USAGE)),
        })
    }

    /// What is held on the object of `has_<kind>_privilege`, and the privileges that such an object has.
    fn held(&self, kind: PrivilegeObject, column: Option<&Datum>) -> (Found, Privileges) {
        let held = |object: Option<Securable>| object.map(|object| self.rights.held(&object));
        let (s, usage) = (self.s, Privileges::USAGE);
        match kind {
            PrivilegeObject::Table => (
                self.of_relation(|table| {
                    let maintains = match self.rights.has_privileges_of(table.owner()) {
                        true => Privileges::MAINTAIN,
                        false => Privileges::NONE,
                    };
                    Ok(Some(
                        self.rights.held(table) | HeldPrivileges::new(maintains, true),
                    ))
                }),
                AclClass::Relation.nameable(),
            ),
            PrivilegeObject::Column | PrivilegeObject::AnyColumn => {
                (self.of_column(column), AclClass::Column.privileges())
            }
            PrivilegeObject::Sequence => (self.of_sequence(), AclClass::Sequence.privileges()),
            PrivilegeObject::Schema => {
                let oid = self.oid(|name| {
                    s.schema_named(name)
                        .ok_or_else(|| missing(SqlState::INVALID_SCHEMA_NAME, "schema", name))
                });
                (
                    oid.map(|oid| held(s.schemas.get(&oid).cloned().map(Securable::Schema))),
                    AclClass::Schema.privileges(),
                )
            }
            PrivilegeObject::Database => {
                let oid = self.oid(|name| s.databases.named(name).map(|database| database.oid));
                (
                    oid.map(|oid| held(s.databases.0.get(&oid).cloned().map(Securable::Database))),
                    AclClass::Database.privileges(),
                )
            }
            PrivilegeObject::Type => (self.of_type(), usage),
            PrivilegeObject::Function => (self.of_function(), Privileges::EXECUTE),
            PrivilegeObject::Language => (
                self.among("language", &crate::system::built_in::LANGUAGES, usage),
                usage,
            ),
            PrivilegeObject::Tablespace => {
                let built_in = [(1663, "pg_default"), (1664, "pg_global")];
                (
                    self.among("tablespace", &built_in, Privileges::NONE),
                    Privileges::CREATE,
                )
            }
            PrivilegeObject::Server => (self.among("server", &[], usage), usage),
            PrivilegeObject::ForeignDataWrapper => {
                (self.among("foreign-data wrapper", &[], usage), usage)
            }
            PrivilegeObject::Parameter => (
                Ok(Some(self.of_built_in(Privileges::NONE))),
                Privileges::OF_PARAMETER,
            ),
        }
    }

    fn has_role(&self, list: &str) -> Result<Datum, SqlError> {
        let (role, mut has) = (
            self.oid(|name| self.s.roles.named(name).map(|role| role.oid))?,
            false,
        );
        for (item, name, with_option) in listed(list) {
            has |= match name.as_str() {
                "USAGE" | "MEMBER" if with_option => self.rights.is_admin_of(role),
                "USAGE" => self.rights.has_privileges_of(role),
                "MEMBER" => self.rights.is_member_of(role),
                _ => return Err(unrecognized(item)),
            };
        }
        Ok(Datum::Bool(has))
    }
}

/// The role that the optional first argument names, or else the current one.
fn asked_role(s: &CatalogSnapshot, cx: &dyn EvalContext, role: &[Datum]) -> Result<Oid, SqlError> {
    Ok(match role.first() {
        None => cx.current_role(),
        Some(Datum::Oid(role)) => *role,
        Some(name) => s.roles.named(name.as_str().unwrap_or_default())?.oid,
    })
}

/// Evaluates `pg_has_role`.
pub(crate) fn has_role(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let [role @ .., object, list] = args else {
        return Ok(NULL);
    };
    let inquiry = Inquiry {
        s,
        cx,
        search_path,
        rights: s.rights(asked_role(s, cx, role)?),
        object,
    };
    inquiry.has_role(list.as_str().unwrap_or_default())
}

/// Evaluates `has_<kind>_privilege`.
pub(crate) fn has_privilege(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    kind: PrivilegeObject,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let required = 2 + usize::from(kind == PrivilegeObject::Column);
    let (role, args) = args.split_at(args.len().saturating_sub(required));
    let role = match role.first().and_then(Datum::as_str) {
        Some("public") => PUBLIC_ROLE,
        _ => asked_role(s, cx, role)?,
    };
    let [object, column @ .., list] = args else {
        return Ok(NULL);
    };
    let inquiry = Inquiry {
        s,
        cx,
        search_path,
        rights: s.rights(role),
        object,
    };
    let list = list.as_str().unwrap_or_default();
    let (found, applicable) = inquiry.held(kind, column.first());
    // PostgreSQL reads the list before it looks for a sequence, and after it has found any other object.
    let (found, late_error) = match found {
        Err(error) if kind == PrivilegeObject::Sequence => (None, Some(error)),
        found => (found?, None),
    };
    let mut has = false;
    for (item, name, with_option) in listed(list) {
        let privilege = Privileges::named(&name).filter(|one| applicable.has_any(*one));
        // PostgreSQL still takes the privilege RULE, which no role has.
        let privilege = privilege
            .or((name == "RULE" && kind == PrivilegeObject::Table).then_some(Privileges::NONE));
        let held = found.map(|held| {
            if with_option {
                held.grantable
            } else {
                held.usable
            }
        });
        has |= held
            .unwrap_or_default()
            .has_any(privilege.ok_or_else(|| unrecognized(item))?);
    }
    late_error.map_or(Ok(found.map_or(NULL, |_| Datum::Bool(has))), Err)
}
