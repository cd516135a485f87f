//! `pg_describe_object` and `pg_identify_object`: the names of an object that is given by its catalog and its OID,
//! as in `pg_depend`.
//!
//! They read the object's row in that catalog, so they know exactly the objects that the catalog lists.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::listing::{KeyKind, Listing};
use pontoon_catalog::virtual_tables::{VirtualRowSource, VirtualTable};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, format_type, io};

use crate::relations::attributes_of;
use crate::row::*;
use crate::tables::{TABLES, find};

/// Each catalog of objects, their kind, and the start of the names of its columns, as in `relname`.
const CLASSES: &[(&str, &str, &str)] = &[
    ("pg_am", "access method", "am"),
    ("pg_amop", "operator of access method", "amop"),
    ("pg_amproc", "function of access method", "amproc"),
    ("pg_attrdef", "default value", "ad"),
    ("pg_authid", "role", "rol"),
    ("pg_cast", "cast", "cast"),
    ("pg_class", "relation", "rel"),
    ("pg_collation", "collation", "coll"),
    ("pg_constraint", "constraint", "con"),
    ("pg_conversion", "conversion", "con"),
    ("pg_database", "database", "dat"),
    ("pg_default_acl", "default acl", "defacl"),
    ("pg_event_trigger", "event trigger", "evt"),
    ("pg_extension", "extension", "ext"),
    ("pg_foreign_data_wrapper", "foreign-data wrapper", "fdw"),
    ("pg_foreign_server", "server", "srv"),
    ("pg_language", "language", "lan"),
    ("pg_largeobject", "large object", "lo"),
    ("pg_namespace", "schema", "nsp"),
    ("pg_opclass", "operator class", "opc"),
    ("pg_operator", "operator", "opr"),
    ("pg_opfamily", "operator family", "opf"),
    ("pg_policy", "policy", "pol"),
    ("pg_proc", "routine", "pro"),
    ("pg_publication", "publication", "pub"),
    ("pg_rewrite", "rule", "rule"),
    ("pg_statistic_ext", "statistics object", "stx"),
    ("pg_subscription", "subscription", "sub"),
    ("pg_tablespace", "tablespace", "spc"),
    ("pg_transform", "transform", "trf"),
    ("pg_trigger", "trigger", "tg"),
    ("pg_ts_config", "text search configuration", "cfg"),
    ("pg_ts_dict", "text search dictionary", "dict"),
    ("pg_ts_parser", "text search parser", "prs"),
    ("pg_ts_template", "text search template", "tmpl"),
    ("pg_type", "type", "typ"),
    ("pg_user_mapping", "user mapping", "um"),
];

/// The types that an identity names by their keywords, without a schema.
const KEYWORD_TYPES: [Oid; 16] = [
    Oid::BIT,
    Oid::BOOL,
    Oid::BPCHAR,
    Oid::FLOAT4,
    Oid::FLOAT8,
    Oid::INT2,
    Oid::INT4,
    Oid::INT8,
    Oid::INTERVAL,
    Oid::NUMERIC,
    Oid::TIME,
    Oid::TIMESTAMP,
    Oid::TIMESTAMPTZ,
    Oid::TIMETZ,
    Oid::VARBIT,
    Oid::VARCHAR,
];

/// A row of a catalog.
struct CatalogRow {
    table: &'static VirtualTable,
    /// The start of the names of its columns.
    prefix: &'static str,
    values: Row,
}

impl CatalogRow {
    /// The value of a column, named with or without the prefix.
    fn value(&self, column: &str) -> Option<&Datum> {
        let is_named =
            |name: &str| name == column || name.strip_prefix(self.prefix) == Some(column);
        let mut columns = self.table.columns.iter();
        self.values
            .get(columns.position(|(name, _)| is_named(name))?)
    }

    fn oid(&self, column: &str) -> Option<Oid> {
        match self.value(column)? {
            Datum::Oid(oid) if *oid != Oid::INVALID => Some(*oid),
            _ => None,
        }
    }

    fn text(&self, column: &str) -> Option<&str> {
        self.value(column)?.as_str()
    }

    fn number(&self, column: &str) -> Option<i64> {
        self.value(column)?.as_i64()
    }
}

pub(crate) struct ObjectNames {
    pub(crate) kind: String,
    pub(crate) schema: Option<String>,
    /// Its name, if that is unique in its schema or database.
    pub(crate) name: Option<String>,
    /// Unambiguous under any search path.
    pub(crate) identity: String,
    /// For a message: the kind, and names as the search path shows them.
    description: String,
}

impl ObjectNames {
    /// An object without a schema or a name of its own.
    fn nameless(kind: &str, identity: String, description: String) -> Self {
        Self {
            kind: kind.to_owned(),
            schema: None,
            name: None,
            identity,
            description,
        }
    }
}

/// Finds the names of objects. Its methods return `None` if an object does not exist.
struct NameLookup<'a> {
    s: &'a CatalogSnapshot,
    cx: &'a dyn EvalContext,
}

impl NameLookup<'_> {
    /// The rows of a catalog that may belong to the object `oid`. The catalogs of objects compute them without errors.
    fn rows(&self, catalog: &str, prefix: &'static str, oid: Oid) -> Option<Vec<CatalogRow>> {
        let table = find("pg_catalog", catalog)?;
        let rows = match table.rows {
            VirtualRowSource::Catalog(rows) => rows(self.s, self.cx),
            VirtualRowSource::Listed(rows, _) if table.key_kind(0) == Some(KeyKind::Object) => {
                let listing = Listing::of(self.s, KeyKind::Object, &[Datum::Oid(oid)]);
                rows(self.s, &listing, self.cx)
            }
            VirtualRowSource::Listed(rows, _) => rows(self.s, &Listing::default(), self.cx),
            VirtualRowSource::Cluster(_)
            | VirtualRowSource::Locks(_)
            | VirtualRowSource::Events(_) => return None,
        };
        let row = |values| CatalogRow {
            table,
            prefix,
            values,
        };
        Some(rows.ok()?.into_iter().map(row).collect())
    }

    fn names(&self, catalog: &str, oid: Oid) -> Option<ObjectNames> {
        let (_, kind, prefix) = CLASSES.iter().find(|(own, ..)| *own == catalog)?;
        if catalog == "pg_largeobject" {
            let number = oid.0.to_string();
            return Some(ObjectNames::nameless(
                kind,
                number.clone(),
                format!("{kind} {number}"),
            ));
        }
        // pg_roles has the names of pg_authid, and no secret.
        let source = if catalog == "pg_authid" {
            "pg_roles"
        } else {
            catalog
        };
        let mut rows = self.rows(source, prefix, oid)?.into_iter();
        let row = rows.find(|row| row.oid("oid") == Some(oid))?;
        match catalog {
            "pg_class" => self.relation(&row),
            "pg_type" => self.type_names(&row),
            "pg_proc" | "pg_operator" => self.callable(&row),
            "pg_constraint" => self.constraint(&row),
            "pg_policy" | "pg_trigger" => {
                self.part_of_table(kind, row.text("name")?, row.oid("relid")?)
            }
            "pg_rewrite" => self.part_of_table(kind, row.text("name")?, row.oid("ev_class")?),
            "pg_attrdef" => {
                let column = self.column(row.oid("relid")?, row.number("num")?)?;
                let description = format!("{kind} for {}", column.description);
                let identity = format!("for {}", column.identity);
                Some(ObjectNames::nameless(kind, identity, description))
            }
            "pg_cast" => self.cast(row.oid("source")?, row.oid("target")?),
            "pg_default_acl" => self.default_privileges(&row),
            "pg_opclass" | "pg_opfamily" => {
                let mut names = self.in_schema(kind, &row)?;
                let method = self.names("pg_am", row.oid("method")?)?;
                names.identity += &format!(" USING {}", method.identity);
                names.description += &format!(" for {}", method.description);
                Some(names)
            }
            "pg_amop" | "pg_amproc" => self.family_member(kind, &row),
            _ if catalog != "pg_extension" && row.oid("namespace").is_some() => {
                self.in_schema(kind, &row)
            }
            _ => {
                let name = row.text("name")?;
                let identity = quoted(name).into_owned();
                Some(ObjectNames {
                    name: Some(identity.clone()),
                    ..ObjectNames::nameless(kind, identity, format!("{kind} {name}"))
                })
            }
        }
    }

    fn schema(&self, row: &CatalogRow) -> Option<String> {
        let name = self.cx.catalog().schema_name(row.oid("namespace")?)?;
        Some(quoted(&name).into_owned())
    }

    /// The text of an OID as a value of an alias type, such as `regclass`.
    fn shown(&self, oid: Oid, alias: Oid) -> String {
        let mut text = String::new();
        io::output(&Datum::Oid(oid), PgType::new(alias), self.cx, &mut text);
        text
    }

    /// An object with a unique name in its schema.
    fn in_schema(&self, kind: &str, row: &CatalogRow) -> Option<ObjectNames> {
        let (oid, schema) = (row.oid("oid")?, self.schema(row)?);
        let name = quoted(row.text("name")?).into_owned();
        let identity = format!("{schema}.{name}");
        let shown = match row.table.name {
            "pg_class" => self.shown(oid, Oid::REGCLASS),
            "pg_collation" => self.shown(oid, Oid::REGCOLLATION),
            "pg_type" => self.shown(oid, Oid::REGTYPE),
            _ if self.cx.types().finds_built_in(oid, None) => name.clone(),
            _ => identity.clone(),
        };
        Some(ObjectNames {
            kind: kind.to_owned(),
            schema: Some(schema),
            name: Some(name),
            identity,
            description: format!("{kind} {shown}"),
        })
    }

    fn relation(&self, row: &CatalogRow) -> Option<ObjectNames> {
        let kind = match row.text("kind")? {
            "i" | "I" => "index",
            "S" => "sequence",
            "v" => "view",
            "m" => "materialized view",
            "c" => "composite type",
            _ => "table",
        };
        self.in_schema(kind, row)
    }

    fn column(&self, relation: Oid, attnum: i64) -> Option<ObjectNames> {
        let mut names = self.names("pg_class", relation)?;
        let mut columns = attributes_of(self.s, self.cx, relation).ok()?.into_iter();
        let (_, name) = columns.find(|(own, _)| i64::from(*own) == attnum)?;
        names.kind += " column";
        names.identity += &format!(".{}", quoted(&name));
        names.description = format!("column {name} of {}", names.description);
        Some(names)
    }

    fn type_names(&self, row: &CatalogRow) -> Option<ObjectNames> {
        let (oid, mut names) = (row.oid("oid")?, self.in_schema("type", row)?);
        if KEYWORD_TYPES.contains(&oid) {
            names.identity = self.shown(oid, Oid::REGTYPE);
        } else if let Some(element) = registry().element_of(oid).filter(|_| !oid.is_vector()) {
            names.identity = self.type_identity(element)? + "[]";
        }
        Some(names)
    }

    fn type_identity(&self, ty: Oid) -> Option<String> {
        let listed = self.names("pg_type", ty).map(|names| names.identity);
        listed.or_else(|| Some(format_type(PgType::new(ty), self.cx.types())))
    }

    /// A function or an operator, which its argument types identify.
    fn callable(&self, row: &CatalogRow) -> Option<ObjectNames> {
        let (oid, schema, name) = (row.oid("oid")?, self.schema(row)?, row.text("name")?);
        let (kind, name, types, description) = match row.value("argtypes") {
            Some(Datum::Array(types)) => {
                let types = types.items.iter().map(|ty| match ty {
                    Datum::Oid(ty) => Some(*ty),
                    _ => None,
                });
                let is_aggregate = row.text("kind") == Some("a");
                (
                    if is_aggregate {
                        "aggregate"
                    } else {
                        "function"
                    },
                    quoted(name),
                    types.collect(),
                    format!("function {}", self.shown(oid, Oid::REGPROCEDURE)),
                )
            }
            _ => (
                "operator",
                name.into(),
                vec![row.oid("left"), row.oid("right")],
                format!("operator {}", self.shown(oid, Oid::REGOPERATOR)),
            ),
        };
        let types = types
            .into_iter()
            .map(|ty| ty.map_or(Some("NONE".to_owned()), |ty| self.type_identity(ty)));
        let types = types.collect::<Option<Vec<_>>>()?.join(",");
        let identity = format!("{schema}.{name}({types})");
        Some(ObjectNames {
            schema: Some(schema),
            ..ObjectNames::nameless(kind, identity, description)
        })
    }

    /// An object whose name is unique in its table.
    fn part_of_table(&self, kind: &str, name: &str, table: Oid) -> Option<ObjectNames> {
        let table = self.names("pg_class", table)?;
        Some(ObjectNames::nameless(
            kind,
            format!("{} on {}", quoted(name), table.identity),
            format!("{kind} {name} on {}", table.description),
        ))
    }

    fn constraint(&self, row: &CatalogRow) -> Option<ObjectNames> {
        let name = row.text("name")?;
        let names = match row.oid("typid") {
            Some(domain) => ObjectNames::nameless(
                "domain constraint",
                format!("{} on {}", quoted(name), self.type_identity(domain)?),
                format!("constraint {name}"),
            ),
            None => ObjectNames {
                kind: "table constraint".to_owned(),
                ..self.part_of_table("constraint", name, row.oid("relid")?)?
            },
        };
        Some(ObjectNames {
            schema: self.schema(row),
            ..names
        })
    }

    fn cast(&self, source: Oid, target: Oid) -> Option<ObjectNames> {
        let (from, to) = (self.type_identity(source)?, self.type_identity(target)?);
        let [source, target] = [source, target].map(|ty| self.shown(ty, Oid::REGTYPE));
        Some(ObjectNames::nameless(
            "cast",
            format!("({from} AS {to})"),
            format!("cast from {source} to {target}"),
        ))
    }

    fn default_privileges(&self, row: &CatalogRow) -> Option<ObjectNames> {
        let role = self.names("pg_authid", row.oid("role")?)?;
        let (keyword, objects) = match row.text("objtype")? {
            "S" => ("sequences", "sequences"),
            "f" => ("functions", "functions"),
            "T" => ("types", "types"),
            "n" => ("schemas", "schemas"),
            _ => ("tables", "relations"),
        };
        let mut identity = format!("for role {}", role.identity);
        let mut description = format!(
            "default privileges on new {objects} belonging to {}",
            role.description
        );
        if let Some(schema) = row.oid("namespace") {
            let schema = self.names("pg_namespace", schema)?;
            identity += &format!(" in schema {}", schema.identity);
            description += &format!(" in {}", schema.description);
        }
        identity += &format!(" on {keyword}");
        Some(ObjectNames::nameless("default acl", identity, description))
    }

    /// An operator or a support function of an operator family.
    fn family_member(&self, kind: &str, row: &CatalogRow) -> Option<ObjectNames> {
        let (word, number, member) = match row.oid("opr") {
            Some(operator) => (
                "operator",
                row.number("strategy")?,
                self.shown(operator, Oid::REGOPERATOR),
            ),
            None => (
                "function",
                row.number("num")?,
                self.shown(row.oid("amproc")?, Oid::REGPROCEDURE),
            ),
        };
        let family = self.names("pg_opfamily", row.oid("family")?)?;
        let (left, right) = (row.oid("lefttype")?, row.oid("righttype")?);
        let qualified = [self.type_identity(left)?, self.type_identity(right)?].join(", ");
        let shown = [left, right]
            .map(|ty| self.shown(ty, Oid::REGTYPE))
            .join(", ");
        Some(ObjectNames::nameless(
            kind,
            format!("{word} {number} ({qualified}) of {}", family.identity),
            format!(
                "{word} {number} ({shown}) of {}: {member}",
                family.description
            ),
        ))
    }
}

/// The catalog, the OID and, for a column, the attnum of an object.
pub(crate) type ObjectAddress = (Oid, Oid, i64);

/// The kind of the objects of a catalog, and the names of one, if that exists.
pub(crate) fn look_up(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    (class, oid, attnum): ObjectAddress,
) -> Result<(&'static str, Option<ObjectNames>), SqlError> {
    let table = TABLES.iter().find(|table| table.oid == class);
    let found = table.and_then(|table| CLASSES.iter().find(|(own, ..)| *own == table.name));
    let (catalog, kind, _) = found.ok_or_else(|| {
        SqlError::new(
            SqlState::INTERNAL_ERROR,
            format!("unrecognized object class: {}", class.0),
        )
    })?;
    let lookup = NameLookup { s, cx };
    match (*catalog, attnum) {
        (_, 0) => Ok((kind, lookup.names(catalog, oid))),
        ("pg_class", _) if cx.catalog().relation_name(oid).is_none() => Ok((kind, None)),
        ("pg_class", _) => Ok(("table column", lookup.column(oid, attnum))),
        _ => Err(SqlError::new(
            SqlState::INTERNAL_ERROR,
            format!("invalid non-zero objectSubId for object class {}", class.0),
        )),
    }
}

/// `pg_describe_object`.
pub(crate) fn description(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    address: ObjectAddress,
) -> Result<Datum, SqlError> {
    // The placeholder of pg_depend for no object.
    if let (Oid::INVALID, Oid::INVALID, _) = address {
        return Ok(NULL);
    }
    let (_, names) = look_up(s, cx, address)?;
    Ok(text_or_null(names.map(|names| names.description)))
}

/// The fields of `pg_identify_object`, as an array.
pub(crate) fn identification(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    address: ObjectAddress,
) -> Result<Datum, SqlError> {
    let fields = match look_up(s, cx, address)? {
        (_, Some(names)) => [
            Some(names.kind),
            names.schema,
            names.name,
            Some(names.identity),
        ],
        (kind, None) => [Some(kind.to_owned()), None, None, None],
    };
    Ok(array(Oid::TEXT, fields.map(text_or_null).into()))
}
