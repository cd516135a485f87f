//! What event triggers learn about a command: the objects in which the catalogs before and after it differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::collations::PG_COLLATION;
use crate::compositions::{PG_EVENT_TRIGGER, class_of_function};
use crate::constraints::{PG_CONSTRAINT, PG_NAMESPACE};
use crate::definitions::default_text;
use crate::extension::PG_EXTENSION;
use crate::object_names::{ObjectNames, look_up};
use crate::objects::pg_description;
use crate::relations::{PG_ATTRDEF, PG_CLASS, PG_REWRITE, derived_oid};
use crate::rights::policies::PG_POLICY;
use crate::row::*;
use crate::system::registered::PG_TYPE;
use crate::triggers::PG_TRIGGER;

/// The catalog and the OID of an object, and the attnum of a column.
type Address = (u32, Oid, i16);

/// A catalog, and a context that prints names by it.
pub type CatalogView<'a> = (&'a CatalogSnapshot, &'a dyn EvalContext);

/// A command that has run.
pub struct Command<'a> {
    /// Its command tag.
    pub tag: &'a str,
    /// What the tag names, such as `TABLE`; for GRANT and REVOKE, the kind of their objects.
    pub kind: &'a str,
    /// The names that it has for the objects that it changes or drops, without their schemas.
    pub names: Vec<String>,
    /// The relation of ALTER or REFRESH.
    pub relation: Option<Oid>,
    /// The catalog on which it has run.
    pub before: CatalogView<'a>,
    /// The catalog that it has left.
    pub after: CatalogView<'a>,
}

#[derive(Clone)]
struct Object {
    address: Address,
    /// Its kind in a command tag; empty if no command creates it alone.
    kind: &'static str,
    name: String,
    /// The object with which it is dropped, without CASCADE.
    whole: Option<Address>,
    is_temporary: bool,
    /// Differs if it has changed.
    state: String,
}

impl Object {
    fn new((class, oid): (u32, Oid), kind: &'static str, name: &str, state: &dyn Debug) -> Self {
        Self {
            address: (class, oid, 0),
            kind,
            name: name.to_owned(),
            whole: None,
            is_temporary: false,
            state: format!("{state:?}"),
        }
    }

    fn part(&self, id: (u32, Oid), kind: &'static str, name: &str, state: &dyn Debug) -> Self {
        Self {
            whole: Some(self.address),
            is_temporary: self.is_temporary,
            ..Self::new(id, kind, name, state)
        }
    }

    fn is_of(&self, kind: &str) -> bool {
        self.kind == kind
            || matches!(
                (self.kind, kind),
                ("FUNCTION" | "PROCEDURE" | "AGGREGATE", "ROUTINE") | ("DOMAIN", "TYPE")
            )
    }
}

fn objects_of_table(table: &TableDesc) -> Vec<Object> {
    let kind = match &table.view {
        _ if table.is_composite() => "TYPE",
        _ if table.is_materialized() => "MATERIALIZED VIEW",
        Some(_) => "VIEW",
        None => "TABLE",
    };
    let row_type = table.oid.row_type().map(|ty| (PG_TYPE, ty));
    let id = row_type.filter(|_| table.is_composite());
    let mut whole = Object::new(
        id.unwrap_or((PG_CLASS, table.oid)),
        kind,
        &table.name,
        &table.version,
    );
    whole.is_temporary = table.schema == TEMPORARY;
    let mut all = vec![whole.clone()];
    let array = row_type.map(|(class, ty)| (class, ty.user_array()));
    let other = id.map(|_| (PG_CLASS, table.oid)).or(row_type);
    let rule = table
        .view
        .as_ref()
        .map(|_| (PG_REWRITE, derived_oid(table.oid, 0)));
    all.extend(
        [other, array, rule]
            .into_iter()
            .flatten()
            .map(|id| whole.part(id, "", "", &())),
    );
    for (_, own) in table.live_columns().filter(|(_, own)| own.attnum > 0) {
        let mut column = whole.part((PG_CLASS, table.oid), "", &own.name, &());
        column.address.2 = own.attnum;
        let default = default_text(own).map(|_| (PG_ATTRDEF, derived_oid(table.oid, own.attnum)));
        let default = default.map(|id| column.part(id, "", "", &()));
        all.extend([column].into_iter().chain(default));
    }
    all.extend(
        table
            .constraints()
            .map(|(oid, name, _)| whole.part((PG_CONSTRAINT, oid), "", name, &())),
    );
    all.extend(
        table
            .indexes
            .iter()
            .map(|own| whole.part((PG_CLASS, own.oid), "INDEX", &own.name, &())),
    );
    all.extend(
        table
            .triggers
            .iter()
            .map(|own| whole.part((PG_TRIGGER, own.oid), "TRIGGER", &own.name, own)),
    );
    let rules = table.rules.iter();
    all.extend(rules.map(|own| whole.part((PG_REWRITE, own.oid), "RULE", &own.name, own)));
    let policies = table.row_security.policies.iter();
    all.extend(policies.map(|own| whole.part((PG_POLICY, own.oid), "POLICY", &own.name, own)));
    all
}

/// The objects of the descriptors of `s` that `other` lacks or has in another form, each whole before its parts.
fn objects_unlike(s: &CatalogSnapshot, other: &CatalogSnapshot) -> Vec<Object> {
    macro_rules! unlike {
        ($map:ident) => {
            s.$map.values().filter(|own| {
                !other
                    .$map
                    .get(&own.oid)
                    .is_some_and(|theirs| Arc::ptr_eq(own, theirs))
            })
        };
    }
    let mut all = Vec::from_iter(
        unlike!(schemas)
            .filter(|own| own.oid != TEMPORARY)
            .map(|own| Object::new((PG_NAMESPACE, own.oid), "SCHEMA", &own.name, own)),
    );
    for (extension, own) in s.installed_extensions() {
        all.push(Object::new(
            (PG_EXTENSION, own.oid),
            "EXTENSION",
            extension.name,
            &own,
        ));
    }
    for own in unlike!(types) {
        let kind = s.domain(own.oid).map_or("TYPE", |_| "DOMAIN");
        let ty = Object::new((PG_TYPE, own.oid), kind, &own.name, own);
        let array = ty.part((PG_TYPE, own.oid.user_array()), "", "", &());
        all.extend([ty, array]);
    }
    all.extend(unlike!(sequences).map(|own| Object {
        whole: own.owned_by.map(|(table, _)| (PG_CLASS, table, 0)),
        is_temporary: own.schema == TEMPORARY,
        ..Object::new((PG_CLASS, own.oid), "SEQUENCE", &own.name, own)
    }));
    all.extend(unlike!(tables).flat_map(|own| objects_of_table(own)));
    all.extend(
        unlike!(collations)
            .map(|own| Object::new((PG_COLLATION, own.oid), "COLLATION", &own.name, own)),
    );
    for own in unlike!(functions).filter(|own| own.as_event_trigger().is_none()) {
        let kind = match own.kind_name() {
            _ if own.as_aggregate().is_some() => "AGGREGATE",
            "cast" => "CAST",
            "operator" => "OPERATOR",
            "procedure" => "PROCEDURE",
            "statistics object" => "STATISTICS",
            "text search configuration" => "TEXT SEARCH CONFIGURATION",
            "text search dictionary" => "TEXT SEARCH DICTIONARY",
            _ => "FUNCTION",
        };
        // A statement names a cast by its types, and a replaced function may be equal to the old one.
        let name = own.as_cast().map_or(&*own.name, |_| "");
        all.push(Object {
            whole: own.as_statistics().map(|own| (PG_CLASS, own.table, 0)),
            is_temporary: own.schema == TEMPORARY,
            ..Object::new(
                (class_of_function(own), own.oid),
                kind,
                name,
                &Arc::as_ptr(own),
            )
        });
    }
    for own in unlike!(replication) {
        let kind = own
            .as_publication()
            .map_or("SUBSCRIPTION", |_| "PUBLICATION");
        all.push(Object::new(
            (crate::replication::class_of(own), own.oid),
            kind,
            &own.name,
            &Arc::as_ptr(own),
        ));
    }
    all
}

fn names_of((s, cx): CatalogView<'_>, (class, oid, attnum): Address) -> Option<ObjectNames> {
    let mut names = look_up(s, cx, (Oid(class), oid, attnum.into())).ok()?.1?;
    let unquoted = |name: &mut String| {
        if let Some(inner) = name
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
        {
            *name = inner.replace("\"\"", "\"");
        }
    };
    names
        .schema
        .iter_mut()
        .chain(&mut names.name)
        .for_each(unquoted);
    if let Some(schema) = names
        .schema
        .as_mut()
        .filter(|own| own.starts_with("pg_temp_"))
    {
        names.identity = names.identity.replace(&**schema, "pg_temp");
        "pg_temp".clone_into(schema);
    }
    Some(names)
}

fn address_values((class, oid, attnum): Address) -> Row {
    vec![
        fixed_oid(class),
        Datum::Oid(oid),
        Datum::Int4(attnum.into()),
    ]
}

fn comments((s, cx): CatalogView<'_>) -> BTreeMap<Address, String> {
    let rows = pg_description(s, &Listing::default(), cx).unwrap_or_default();
    let comment = |row: &Row| match row.as_slice() {
        [
            Datum::Oid(oid),
            Datum::Oid(class),
            Datum::Int4(attnum),
            text,
        ] => Some((
            (class.0, *oid, i16::try_from(*attnum).ok()?),
            text.as_str()?.to_owned(),
        )),
        _ => None,
    };
    rows.iter().filter_map(comment).collect()
}

impl Command<'_> {
    /// The objects that it reports, each with its tag.
    fn subjects(&self) -> Vec<(Address, String)> {
        let own_tag = |address| (address, self.tag.to_owned());
        if self.tag == "COMMENT" {
            let (old, new) = (comments(self.before), comments(self.after));
            let all = BTreeSet::from_iter(old.keys().chain(new.keys()).copied());
            return all
                .into_iter()
                .filter(|own| own.0 != PG_EVENT_TRIGGER && old.get(own) != new.get(own))
                .map(own_tag)
                .collect();
        }
        let old = objects_unlike(self.before.0, self.after.0);
        let old = BTreeMap::from_iter(old.iter().map(|own| (own.address, &own.state)));
        let (mut subjects, mut owned) = (Vec::new(), Vec::new());
        for object in objects_unlike(self.after.0, self.before.0) {
            match old.get(&object.address) {
                None if object.is_of(self.kind) && self.relation.is_none() => {
                    subjects.push(own_tag(object.address))
                }
                // The keys of ALTER TABLE and the copies of triggers are no commands.
                None if object.kind == "SEQUENCE"
                    || (self.relation.is_none() && !["", "TRIGGER"].contains(&object.kind)) =>
                {
                    subjects.push((object.address, format!("CREATE {}", object.kind)));
                    let is_owned = object.kind == "SEQUENCE" && object.whole.is_some();
                    owned.extend(is_owned.then(|| (object.address, "ALTER SEQUENCE".to_owned())));
                }
                Some(state)
                    if **state != object.state
                        && object.is_of(self.kind)
                        && self.relation.is_none() =>
                {
                    // A new table changes its parents and the tables that it references.
                    subjects.extend((self.kind != "TABLE").then(|| own_tag(object.address)));
                }
                _ => {}
            }
        }
        subjects.extend(self.relation.map(|oid| own_tag((PG_CLASS, oid, 0))));
        subjects.extend(owned);
        subjects
    }

    /// The rows of `pg_event_trigger_ddl_commands`.
    pub fn command_rows(&self) -> Vec<Vec<Datum>> {
        if self.tag.starts_with("DROP") {
            return Vec::new();
        }
        if matches!(self.tag, "GRANT" | "REVOKE" | "ALTER DEFAULT PRIVILEGES") {
            let [tag, kind] = [self.tag, self.kind].map(Datum::text);
            return vec![vec![
                NULL,
                NULL,
                NULL,
                tag,
                kind,
                NULL,
                NULL,
                Datum::Bool(false),
                NULL,
            ]];
        }
        let rows = self.subjects().into_iter().filter_map(|(address, tag)| {
            let (names, mut row) = (names_of(self.after, address)?, address_values(address));
            row.extend(
                [
                    Some(tag),
                    Some(names.kind),
                    names.schema,
                    Some(names.identity),
                ]
                .map(text_or_null),
            );
            row.extend([Datum::Bool(false), NULL]);
            Some(row)
        });
        rows.collect()
    }

    /// The rows of `pg_event_trigger_dropped_objects`.
    pub fn dropped_rows(&self) -> Vec<Vec<Datum>> {
        let kept = objects_unlike(self.after.0, self.before.0);
        let kept = BTreeSet::from_iter(kept.iter().map(|own| own.address));
        let mut dropped = objects_unlike(self.before.0, self.after.0);
        dropped.retain(|own| !kept.contains(&own.address));
        let gone = BTreeSet::from_iter(dropped.iter().map(|own| own.address));
        // The columns of a dropped table are not listed.
        dropped.retain(|own| {
            own.address.2 == 0 || !own.whole.is_some_and(|whole| gone.contains(&whole))
        });
        let is_original = |own: &Object| match self.relation {
            Some(table) => {
                own.kind.is_empty()
                    && own.whole == Some((PG_CLASS, table, 0))
                    && self.names.contains(&own.name)
            }
            None => {
                (own.is_of(self.kind) && self.names.contains(&own.name))
                    || (self.kind == "OWNED" && own.whole.is_none())
            }
        };
        dropped.sort_by_key(|own| !is_original(own));
        let rows = dropped.iter().filter_map(|own| {
            let (names, mut row) = (
                names_of(self.before, own.address)?,
                address_values(own.address),
            );
            let goes_with =
                |whole: Address| gone.contains(&whole) || Some(whole.1) == self.relation;
            let is_normal = !is_original(own) && !own.whole.is_some_and(goes_with);
            row.extend([is_original(own), is_normal, own.is_temporary].map(Datum::Bool));
            // Unlike `pg_identify_object`, it names the schema of a part of a table.
            let table = own
                .whole
                .filter(|_| names.schema.is_none() && own.address.0 != PG_REWRITE);
            let schema = names
                .schema
                .or_else(|| names_of(self.before, table?)?.schema);
            let name = names.name.filter(|_| own.address.2 == 0);
            let path = schema.iter().chain(name.as_ref().or(Some(&own.name)));
            let path = array(Oid::TEXT, path.map(|part| Datum::text(&**part)).collect());
            row.extend([Some(names.kind), schema, name, Some(names.identity)].map(text_or_null));
            row.extend([path, array(Oid::TEXT, Vec::new())]);
            Some(row)
        });
        rows.collect()
    }
}
