//! The list of all virtual tables (system catalogs and views, computed when read). It pairs the columns from
//! `columns.tsv` and the `COLUMNS` of sibling modules with the functions that compute the rows.

use std::collections::HashMap;
use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::listing::KeyKind;
use pontoon_catalog::virtual_tables::{
    CatalogRowsFn, KeyColumns, ListedRowsFn, VirtualRowSource, VirtualTable, VirtualTables,
};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::later::with_later_form;
use crate::live::{
    activity, cluster, counters, dropped, events, jobs, locks, session_views, sizes, statements,
};
use crate::rights::roles;
use crate::row::Row;
use crate::system::{access_methods, built_in, registered, text_search};
use crate::{constraints, extension, information_schema, objects, partitions, relations};

/// One line per table: schema (`p` pg_catalog, `i` information_schema, `c` pontoon_internal), name, OID,
/// relkind; a tab; `name:type` of each column.
const COLUMNS: &str = include_str!("columns.tsv");

/// Every virtual table.
pub static TABLES: LazyLock<Vec<VirtualTable>> = LazyLock::new(|| {
    let lists = [
        COLUMNS,
        cluster::COLUMNS,
        sizes::COLUMNS,
        statements::COLUMNS,
        jobs::COLUMNS,
        statements::CONFLICT_COLUMNS,
        statements::ROUND_TRIP_COLUMNS,
        dropped::COLUMNS,
        events::COLUMNS,
    ];
    let lines = lists.into_iter().flat_map(str::lines);
    lines.filter_map(parse).map(with_later_form).collect()
});

static BY_NAME: LazyLock<HashMap<(&'static str, &'static str), &'static VirtualTable>> =
    LazyLock::new(|| TABLES.iter().map(|t| ((t.schema, t.name), t)).collect());

inventory::submit!(VirtualTables(|| &TABLES));

/// Looks up a virtual table by schema and name.
pub fn find(schema: &str, name: &str) -> Option<&'static VirtualTable> {
    BY_NAME.get(&(schema, name)).copied()
}

/// A row of a virtual table that is NULL but for `runs`: each has the name of a column, and the values from there on.
pub(crate) fn sparse_row((schema, name): (&str, &str), runs: &[(&str, &[Datum])]) -> Row {
    let mut values = [].iter();
    let columns = find(schema, name)
        .into_iter()
        .flat_map(|table| table.columns);
    let row = columns.map(|(column, _)| {
        if let Some((_, run)) = runs.iter().find(|(first, _)| first == column) {
            values = run.iter();
        }
        values.next().cloned().unwrap_or_default()
    });
    row.collect()
}

fn parse(line: &'static str) -> Option<VirtualTable> {
    let (head, columns) = line.split_once('\t')?;
    let mut head = head.split(' ');
    let schema = match head.next()? {
        "p" => "pg_catalog",
        "c" => "pontoon_internal",
        _ => "information_schema",
    };
    let name = head.next()?;
    let oid = Oid(head.next()?.parse().ok()?);
    let kind = head.next()?.chars().next()?;
    let columns: Vec<(&'static str, Oid)> = columns
        .split(' ')
        .filter_map(|c| c.split_once(':'))
        .map(|(name, ty)| (name, column_type(ty)))
        .collect();
    Some(VirtualTable {
        oid,
        schema,
        name,
        kind,
        columns: columns.leak(),
        later: None,
        upgrade: None,
        rows: match schema {
            "pontoon_internal" if name == "sizes" => VirtualRowSource::Catalog(sizes::sizes),
            "pontoon_internal" if name == "jobs" => VirtualRowSource::Catalog(jobs::jobs),
            "pontoon_internal" if name == "events" => VirtualRowSource::Events(events::events),
            "pontoon_internal" if name == "conflicts" => {
                VirtualRowSource::Catalog(statements::conflicts)
            }
            "pontoon_internal" if name == "round_trips" => {
                VirtualRowSource::Catalog(statements::round_trips)
            }
            "pontoon_internal" if name == "dropped_tables" => {
                VirtualRowSource::Catalog(dropped::dropped_tables)
            }
            "pontoon_internal" => VirtualRowSource::Cluster(cluster::rows(name)?),
            "pg_catalog" if name == "pg_locks" => VirtualRowSource::Locks(locks::pg_locks),
            "pg_catalog" if name == "pg_prepared_xacts" => {
                VirtualRowSource::Catalog(crate::live::prepared::pg_prepared_xacts)
            }
            "pg_catalog" if name == "pg_stat_activity" => {
                VirtualRowSource::Locks(activity::pg_stat_activity)
            }
            "pg_catalog" if let Some(rows) = crate::replication::rows(name) => {
                VirtualRowSource::Catalog(rows)
            }
            _ => match listed_rows(schema, name) {
                Some((rows, keys)) => VirtualRowSource::Listed(rows, keys),
                None => VirtualRowSource::Catalog(rows(schema, name)),
            },
        },
    })
}

/// The type of that name; any type not listed here, such as anyarray, maps to text.
pub(crate) fn column_type(name: &str) -> Oid {
    match name {
        "bool" => Oid::BOOL,
        "bytea" => Oid::BYTEA,
        "char" => Oid::CHAR,
        "name" => Oid::NAME,
        "int8" => Oid::INT8,
        "int2" => Oid::INT2,
        "int2vector" => Oid::INT2VECTOR,
        "int4" => Oid::INT4,
        "regproc" => Oid::REGPROC,
        "oid" => Oid::OID,
        "xid" => Oid::XID,
        "oidvector" => Oid::OIDVECTOR,
        "pg_node_tree" => Oid::PG_NODE_TREE,
        "float4" => Oid::FLOAT4,
        "float8" => Oid::FLOAT8,
        "varchar" => Oid::VARCHAR,
        "timestamptz" => Oid::TIMESTAMPTZ,
        "inet" => Oid::INET,
        "interval" => Oid::INTERVAL,
        "numeric" => Oid::NUMERIC,
        "regtype" => Oid::REGTYPE,
        "pg_lsn" => Oid::PG_LSN,
        "_bool" => Oid::BOOL_ARRAY,
        "_char" => Oid::CHAR_ARRAY,
        "_name" => Oid::NAME_ARRAY,
        "_int2" => Oid::INT2_ARRAY,
        "_int4" => Oid::INT4_ARRAY,
        "_int8" => Oid::INT8_ARRAY,
        "_text" => Oid::TEXT_ARRAY,
        "_oid" => Oid::OID_ARRAY,
        "_float4" => Oid::FLOAT4_ARRAY,
        "_float8" => Oid::FLOAT8_ARRAY,
        "_regtype" => Oid::REGTYPE_ARRAY,
        "_aclitem" => Oid::ACLITEM_ARRAY,
        _ => Oid::TEXT,
    }
}

fn empty(_: &CatalogSnapshot, _: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    Ok(Vec::new())
}

/// The tables that tools ask about single objects.
fn listed_rows(schema: &str, name: &str) -> Option<(ListedRowsFn, KeyColumns)> {
    use KeyKind::{Name, Object, Parent, Referenced, Schema};
    Some(match (schema, name) {
        ("information_schema", "tables") => (information_schema::tables, &[("table_name", Name)]),
        ("information_schema", "columns") => (
            information_schema::columns,
            &[("table_name", Name), ("table_schema", Schema)],
        ),
        (_, "pg_class") => (relations::pg_class, &[("oid", Object), ("relname", Name)]),
        (_, "pg_stats") => (crate::statistics::pg_stats, &[("tablename", Name)]),
        (_, "pg_stat_user_tables" | "pg_stat_all_tables") => (
            crate::statistics::pg_stat_tables,
            &[("relid", Object), ("relname", Name)],
        ),
        (_, "pg_attribute") => (relations::pg_attribute, &[("attrelid", Object)]),
        (_, "pg_attrdef") => (relations::pg_attrdef, &[("adrelid", Object)]),
        (_, "pg_index") => (
            relations::pg_index,
            &[("indrelid", Object), ("indexrelid", Object)],
        ),
        (_, "pg_inherits") => (
            partitions::pg_inherits,
            &[("inhrelid", Object), ("inhparent", Parent)],
        ),
        (_, "pg_constraint") => (
            constraints::pg_constraint,
            &[
                ("oid", Object),
                ("conrelid", Object),
                ("confrelid", Referenced),
            ],
        ),
        (_, "pg_rewrite") => (
            relations::pg_rewrite,
            &[("oid", Object), ("ev_class", Object)],
        ),
        (_, "pg_largeobject_metadata") => {
            (crate::live::large_objects::metadata, &[("oid", Object)])
        }
        (_, "pg_largeobject") => (crate::live::large_objects::pages, &[("loid", Object)]),
        (_, "pg_policy") => (crate::rights::policies::pg_policy, &[("polrelid", Object)]),
        (_, "pg_trigger") => (crate::triggers::pg_trigger, &[("tgrelid", Object)]),
        (_, "pg_description") => (objects::pg_description, &[("objoid", Object)]),
        (_, "pg_proc") => (registered::pg_proc, &[("oid", Object), ("proname", Name)]),
        (_, "pg_type") => (registered::pg_type, &[("oid", Object), ("typname", Name)]),
        _ => return None,
    })
}

fn rows(schema: &str, name: &str) -> CatalogRowsFn {
    if schema == "information_schema" {
        return information_schema::rows(name).unwrap_or(empty);
    }
    match name {
        "pg_partitioned_table" => partitions::pg_partitioned_table,
        "pg_sequence" => relations::pg_sequence,
        "pg_tables" => relations::pg_tables,
        "pg_policies" => crate::rights::policies::pg_policies,
        "pg_rules" => crate::rules::pg_rules,
        "pg_matviews" => relations::pg_matviews,
        "pg_views" => relations::pg_views,
        "pg_indexes" => relations::pg_indexes,
        "pg_sequences" => relations::pg_sequences,
        "pg_stat_progress_copy" => crate::live::progress::copy,
        "pg_stat_progress_create_index" => crate::live::progress::create_index,

        "pg_stat_xact_user_tables"
        | "pg_stat_xact_all_tables"
        | "pg_statio_user_tables"
        | "pg_statio_all_tables" => counters::of_tables::<11>,
        "pg_stat_user_indexes" | "pg_stat_all_indexes" => counters::of_indexes::<8>,
        "pg_statio_user_indexes" | "pg_statio_all_indexes" => counters::of_indexes::<7>,
        "pg_statio_user_sequences" | "pg_statio_all_sequences" => counters::of_sequences::<5>,
        "pg_stat_database" => counters::pg_stat_database,
        "pg_stat_database_conflicts" => counters::of_databases::<7>,
        "pg_stat_archiver" => counters::of_server::<7>,
        "pg_stat_bgwriter" => counters::pg_stat_bgwriter,
        "pg_stat_checkpointer" => counters::pg_stat_checkpointer,
        "pg_stat_wal" => counters::of_server::<9>,
        "pg_stat_gssapi" => activity::pg_stat_gssapi,
        "pg_stat_ssl" => activity::pg_stat_ssl,
        "pg_shdepend" => crate::rights::role_uses::pg_shdepend,
        "pg_ts_config" => text_search::pg_ts_config,
        "pg_ts_config_map" => text_search::pg_ts_config_map,
        "pg_ts_dict" => text_search::pg_ts_dict,
        "pg_ts_parser" => text_search::pg_ts_parser,
        "pg_ts_template" => text_search::pg_ts_template,
        "pg_depend" => constraints::pg_depend,
        "pg_shdescription" => objects::pg_shdescription,
        "pg_namespace" => objects::pg_namespace,
        "pg_database" => objects::pg_database,
        "pg_db_role_setting" => roles::pg_db_role_setting,
        "pg_hba_file_rules" => roles::pg_hba_file_rules,
        "pg_default_acl" => crate::rights::grants::pg_default_acl,
        "pg_extension" => extension::pg_extension,
        "pg_available_extensions" => extension::pg_available_extensions,
        "pg_available_extension_versions" => extension::pg_available_extension_versions,
        "pg_init_privs" => objects::pg_init_privs,
        "pg_tablespace" => objects::pg_tablespace,
        "pg_am" => access_methods::pg_am,
        "pg_collation" => crate::collations::pg_collation,
        "pg_language" => built_in::pg_language,
        "pg_conversion" => built_in::pg_conversion,
        "pg_opclass" => access_methods::pg_opclass,
        "pg_opfamily" => access_methods::pg_opfamily,
        "pg_amop" => access_methods::pg_amop,
        "pg_amproc" => access_methods::pg_amproc,
        "pg_range" => access_methods::pg_range,
        "pg_authid" => roles::pg_authid,
        "pg_roles" => roles::pg_roles,
        "pg_user" => roles::pg_user,
        "pg_shadow" => roles::pg_shadow,
        "pg_group" => roles::pg_group,
        "pg_auth_members" => roles::pg_auth_members,
        "pg_enum" => registered::pg_enum,
        "pg_operator" => registered::pg_operator,
        "pg_cast" => registered::pg_cast,
        "pg_event_trigger" => crate::compositions::pg_event_trigger,
        "pg_statistic_ext" => crate::compositions::pg_statistic_ext,
        "pg_aggregate" => registered::pg_aggregate,
        "pg_prepared_statements" => session_views::pg_prepared_statements,
        "pg_cursors" => session_views::pg_cursors,
        "pg_settings" => session_views::pg_settings,
        "pg_timezone_abbrevs" => session_views::pg_timezone_abbrevs,
        "pg_stat_statements" => statements::pg_stat_statements,
        "pg_timezone_names" => session_views::pg_timezone_names,
        _ => empty,
    }
}
