//! Derives the placement rule of a table from its storage parameters (`WITH (...)`): the number and location
//! of its replicas, and how long its old row versions are kept. The number has defaults, in the settings of the
//! database and of the cluster.

use std::sync::Arc;

use pontoon_kv::FIRST_PRIVATE_TABLE_ID;
use pontoon_kv::cluster::{Rule, TenantGroup};
use pontoon_types::Oid;
use pontoon_types::datetime::parse_interval;

use crate::desc::{ColumnDesc, IndexDesc, RelationKind, TableDesc};
use crate::settings::variables::{DEFAULT_REPLICAS, parse_replicas};

/// Storage parameter: the number of replicas of each range.
pub const REPLICAS: &str = "replicas";
/// Storage parameter: the nodes that may hold a replica.
pub const PLACEMENT: &str = "placement";
/// Storage parameter: the preferred nodes for raft leaders.
pub const LEADERS: &str = "leaders";
/// Storage parameter: names the tables whose rows stay together by the first column of their primary keys.
pub const TENANT_GROUP: &str = "tenant_group";

/// Storage parameter: how long old row versions stay readable.
pub const RETENTION: &str = "retention";

/// A value of [`RETENTION`] in milliseconds.
pub fn retention_ms(text: &str) -> Option<u64> {
    let span = parse_interval(text, None).ok()?;
    let days = i64::from(span.months) * 30 + i64::from(span.days);
    let ms = days
        .checked_mul(86_400_000)?
        .checked_add(span.micros / 1_000)?;
    u64::try_from(ms).ok()
}

/// The placement rule of a table; `None` if no such parameter is set.
///
/// Parse errors are ignored here, because DDL validates the values.
pub fn rule_of(table: &TableDesc) -> Option<Rule> {
    let rule = Rule {
        replicas: table.option(REPLICAS).and_then(|n| n.parse().ok()),
        constraint: table.option(PLACEMENT).and_then(|text| text.parse().ok()),
        leaders: table.option(LEADERS).and_then(|text| text.parse().ok()),
        retention_ms: table.option(RETENTION).and_then(retention_ms),
        is_inherited: false,
        group: None,
    };
    (rule != Rule::default()).then_some(rule)
}

/// The default replica count among the stored settings of a database or of the cluster.
pub fn default_replicas(settings: &[(String, String)]) -> Option<u8> {
    let (_, value) = settings.iter().find(|(name, _)| name == DEFAULT_REPLICAS)?;
    parse_replicas(value).ok()
}

/// The position of the column that begins a table's primary key, and that column.
pub fn tenant_column(table: &TableDesc) -> Option<(usize, &ColumnDesc)> {
    let position = table.primary_key()?.columns.first()?.column;
    Some((position, table.columns.get(position)?))
}

/// The part of a table in its [`TENANT_GROUP`]. Each type has its own group, since their keys do not compare. So has each
/// owner, since a member moves the others and shows their bounds.
fn tenant_group(table: &TableDesc, database: Oid) -> Option<TenantGroup> {
    let (name, (position, column)) = table.option(TENANT_GROUP).zip(tenant_column(table))?;
    let begins_with_tenant = |index: &&Arc<IndexDesc>| {
        (index.columns.first()).is_some_and(|key| key.column == position && !key.descending)
    };
    let indexes = table.indexes.iter().filter(begins_with_tenant);
    Some(TenantGroup {
        name: format!(
            "{}.{}.{}.{name}",
            database.0, table.owner.0, column.ty.oid.0
        ),
        indexes: indexes.map(|index| index.id).collect(),
    })
}

/// The rule that the store keeps for a table of a database: [`rule_of`], completed by the default replica count of that
/// database and by its tenant group.
pub fn stored_rule(table: &TableDesc, database: Oid, of_database: Option<u8>) -> Option<Rule> {
    let has_ranges = table.kind == RelationKind::Table && table.storage < FIRST_PRIVATE_TABLE_ID;
    let of_database = of_database.filter(|_| has_ranges);
    let rule = match rule_of(table) {
        Some(own) => Rule {
            replicas: own.replicas.or(of_database),
            ..own
        },
        None => of_database.map(Rule::inherited).unwrap_or_default(),
    };
    let group = tenant_group(table, database);
    Some(Rule { group, ..rule }).filter(|rule| *rule != Rule::default())
}

/// The rule that the store keeps for the default replica count of the cluster.
pub fn cluster_rule(replicas: u8) -> Rule {
    Rule {
        replicas: Some(replicas),
        ..Rule::default()
    }
}
