//! The catalogs of a session that reports PostgreSQL 18.
//!
//! Invariant: a later form keeps all columns of PostgreSQL 15 in their places, so a view works under either version.
//! Only `pg_subscription.substream` changes its type.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, RelationKind, TableDesc};
use pontoon_catalog::listing::{KeyKind, Listing};
use pontoon_catalog::names;
use pontoon_catalog::virtual_tables::{VirtualRowSource, VirtualTable};
use pontoon_types::acl::{AclItem, HeldPrivileges};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};

use crate::relations::derived_oid;
use crate::row::*;
use crate::tables::{column_type, sparse_row};

/// One line per table of pg_catalog that differs: its name, a tab, and `name:type` of each new column, with `=value`
/// unless that is NULL.
const COLUMNS: &str = include_str!("later_columns.tsv");

/// The name, the type and the usual value of each new column of a table; `None` if it has no later form.
fn new_columns(
    table: &str,
) -> Option<impl Iterator<Item = (&'static str, Oid, Option<&'static str>)> + use<>> {
    let mut lines = COLUMNS
        .lines()
        .map(|line| line.split_once('\t').unwrap_or((line, "")));
    let (_, columns) = lines.find(|(name, _)| *name == table)?;
    Some(columns.split(' ').filter_map(|column| {
        let (name, rest) = column.split_once(':')?;
        let (ty, value) = rest
            .split_once('=')
            .map_or((rest, None), |(ty, value)| (ty, Some(value)));
        Some((name, column_type(ty), value))
    }))
}

pub(crate) fn with_later_form(table: VirtualTable) -> VirtualTable {
    let Some(new) = new_columns(table.name).filter(|_| table.schema == "pg_catalog") else {
        return table;
    };
    let kept = table.columns.iter().map(|&(name, ty)| match name {
        "substream" => (name, Oid::CHAR),
        _ => (name, ty),
    });
    let columns = kept.chain(new.map(|(name, ty, _)| (name, ty)));
    let rows = match table.rows {
        // No listing finds the table of a NOT NULL constraint by the constraint's OID.
        VirtualRowSource::Listed(rows, _) if table.name == "pg_constraint" => {
            VirtualRowSource::Listed(
                rows,
                &[
                    ("conrelid", KeyKind::Object),
                    ("confrelid", KeyKind::Referenced),
                ],
            )
        }
        rows => rows,
    };
    let later = VirtualTable {
        columns: Vec::from_iter(columns).leak(),
        rows,
        upgrade: Some(upgrade),
        ..table
    };
    VirtualTable {
        later: Some(Box::leak(later.into())),
        ..table
    }
}

/// A row whose values have the names of their columns.
struct NamedRow<'a>(&'a VirtualTable, &'a mut Row);

impl NamedRow<'_> {
    fn place(&mut self, column: &str) -> Option<&mut Datum> {
        self.1.get_mut(
            self.0
                .columns
                .iter()
                .position(|(name, _)| *name == column)?,
        )
    }

    fn set(&mut self, column: &str, value: Datum) -> Option<()> {
        self.place(column).map(|place| *place = value)
    }

    fn oid(&mut self, column: &str) -> Option<Oid> {
        match self.place(column)? {
            Datum::Oid(oid) => Some(*oid),
            _ => None,
        }
    }

    fn copy(&mut self, from: &str, to: &str) -> Option<()> {
        let value = self.place(from)?.clone();
        self.set(to, value)
    }

    /// The default statistics target is NULL.
    fn clear_default(&mut self, column: &str) -> Option<()> {
        self.place(column)
            .filter(|own| own.as_i64() == Some(-1))
            .map(|place| *place = NULL)
    }

    /// An owner may maintain its relations, so its entry has MAINTAIN with all other privileges.
    fn let_owner_maintain(&mut self, column: &str, owner: Oid, s: &CatalogSnapshot) -> Option<()> {
        let entry = |privileges| {
            let held = HeldPrivileges::new(privileges, false);
            let (grantee, grantor) = (owner, owner);
            AclItem {
                grantee,
                grantor,
                held,
            }
            .text(|role| s.roles.name_of(role))
        };
        let class = AclClass::Relation;
        let Datum::Array(acl) = self.place(column)? else {
            return None;
        };
        let usual = entry(class.privileges());
        let mut items = Arc::make_mut(acl).items.iter_mut();
        *items.find(|item| item.as_str() == Some(&usual))? = Datum::text(entry(class.nameable()));
        Some(())
    }

    /// Sets the values that depend on its object.
    fn complete(&mut self, s: &CatalogSnapshot) -> Option<()> {
        match self.0.name {
            "pg_attribute" => {
                self.clear_default("attstattarget");
                self.place("attgenerated")?
                    .as_str()
                    .filter(|own| *own == "s")?;
                let (table, attnum) = (
                    s.tables.get(&self.oid("attrelid")?)?,
                    self.place("attnum")?.as_i64()?,
                );
                table
                    .columns
                    .iter()
                    .find(|own| i64::from(own.attnum) == attnum && own.tuning.is_virtual)?;
                self.set("attgenerated", Datum::text("v"))
            }
            "pg_auth_members" => {
                let (member, mut hasher) = (self.oid("member")?, DefaultHasher::new());
                (self.oid("roleid")?, member).hash(&mut hasher);
                self.set(
                    "oid",
                    fixed_oid(u32::try_from(hasher.finish() >> 32).ok()? | 1 << 31),
                );
                self.set("inherit_option", Datum::Bool(s.roles.get(member)?.inherits))
            }
            "pg_class" => {
                let owner = self.oid("relowner")?;
                self.place("relkind")?.as_str().filter(|own| *own != "S")?;
                self.let_owner_maintain("relacl", owner, s)
            }
            "pg_default_acl" => {
                let owner = self.oid("defaclrole")?;
                self.let_owner_maintain("defaclacl", owner, s)
            }
            "pg_collation" => self.copy("colliculocale", "colllocale"),
            "pg_constraint" => {
                let (oid, table) = (self.oid("oid")?, s.tables.get(&self.oid("conrelid")?)?);
                let is_unenforced = table
                    .checks
                    .iter()
                    .any(|own| own.oid == oid && own.is_unenforced)
                    || table
                        .foreign_keys
                        .iter()
                        .any(|own| own.oid == oid && own.is_unenforced);
                let mut temporal = table.indexes.iter().filter(|own| own.temporal.is_some());
                self.set(
                    "conperiod",
                    Datum::Bool(temporal.any(|own| own.constraint == Some(oid))),
                );
                self.set("conenforced", Datum::Bool(!is_unenforced))
            }
            "pg_database" => self.copy("daticulocale", "datlocale"),
            "pg_subscription" => {
                let is_on = self.place("substream")?.as_bool()?;
                self.set("substream", Datum::text(if is_on { "t" } else { "f" }))
            }
            "pg_statistic_ext" => self.clear_default("stxstattarget"),
            _ => None,
        }
    }
}

fn upgrade(
    table: &VirtualTable,
    rows: &mut Vec<Row>,
    s: &CatalogSnapshot,
    listing: &Listing,
    cx: &dyn EvalContext,
) -> Result<(), SqlError> {
    if table.name == "pg_constraint" {
        for own in listing.tables(s) {
            rows.extend(not_null_columns(own).map(|column| not_null_row(s, own, column)));
        }
    }
    let usual = new_columns(table.name).into_iter().flatten();
    let usual = usual
        .map(|(_, ty, value)| value.map_or(Ok(NULL), |text| io::input(text, PgType::new(ty), cx)));
    let usual = usual.collect::<Result<Vec<_>, _>>()?;
    for row in rows {
        row.resize(table.columns.len() - usual.len(), NULL);
        row.extend_from_slice(&usual);
        NamedRow(table, row).complete(s);
    }
    Ok(())
}

fn not_null_columns(table: &TableDesc) -> impl Iterator<Item = &ColumnDesc> {
    let is_table = table.kind == RelationKind::Table && table.view.is_none();
    let columns = table.live_columns().map(|(_, own)| own);
    columns.filter(move |own| is_table && own.not_null && own.attnum > 0)
}

/// The parents from which a column inherits NOT NULL.
fn sources<'a>(
    s: &'a CatalogSnapshot,
    table: &'a TableDesc,
    column: &'a str,
) -> impl Iterator<Item = &'a TableDesc> {
    let parents = table
        .inheritance
        .parents
        .iter()
        .filter_map(|oid| s.tables.get(oid));
    parents
        .map(|own| &**own)
        .filter(move |own| not_null_columns(own).any(|own| own.name == column))
}

fn not_null_row(s: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> Row {
    let (inherited, [no, yes]) = (
        sources(s, table, &column.name).count(),
        [false, true].map(Datum::Bool),
    );
    let head = [
        Datum::Oid(derived_oid(table.oid, column.attnum)),
        Datum::text(names::not_null_name(s, table, column)),
        Datum::Oid(table.schema),
        Datum::text("n"),
        no.clone(),
        no.clone(),
        yes,
        Datum::Oid(table.oid),
    ];
    let tail = [
        Datum::Bool(inherited == 0),
        count_int4(inherited),
        no,
        int2s([column.attnum]),
    ];
    sparse_row(
        ("pg_catalog", "pg_constraint"),
        &[
            ("oid", &head),
            ("contypid", &[INVALID_OID; 4]),
            ("confupdtype", &[" "; 3].map(Datum::text)),
            ("conislocal", &tail),
        ],
    )
}

/// `pg_get_constraintdef` of a NOT NULL constraint.
pub(crate) fn not_null_definition(s: &CatalogSnapshot, oid: Oid) -> Option<String> {
    let mut tables = s
        .tables
        .values()
        .filter(|own| derived_oid(own.oid, 0).0 == oid.0 & !0x3ff);
    let column = tables.find_map(|table| {
        not_null_columns(table).find(|own| derived_oid(table.oid, own.attnum) == oid)
    })?;
    Some(format!("NOT NULL {}", quoted(&column.name)))
}
