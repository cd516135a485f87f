//! Storage parameters: their definitions, validation and stored form.
//!
//! PostgreSQL's parameters mostly control page fill and vacuuming, and have no effect in Pontoon. They are
//! validated, stored and shown, since dumps and tools set them. Pontoon's own form a table's
//! *placement rule* ([`pontoon_catalog::relations::placement`]): `replicas` (how many), `placement` (on which nodes),
//! `leaders` (preferred nodes for raft leaders), `retention` (how long old row versions are kept) and `tenant_group`
//! (the tables whose rows stay together).

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, Relation, TableDesc};
use pontoon_catalog::relations::placement::{
    LEADERS, PLACEMENT, REPLICAS, RETENTION, TENANT_GROUP, retention_ms, rule_of, tenant_column,
};
use pontoon_catalog::relations::view_options::{CHECK_OPTION, CheckOption};
use pontoon_catalog::settings::variables::parse_bool;
use pontoon_kv::cluster::{Constraint, RETENTION_MIN_MS};
use pontoon_kv::placement::unsatisfiable_reason;
use pontoon_parse::statement::StorageOption;

use crate::execute::Ddl;

/// The values that a parameter takes. Pairs are inclusive bounds.
#[derive(Clone, Copy)]
enum Kind {
    Boolean,
    Integer(i64, i64),
    Real(f64, f64),
    OnOffAuto,
    CheckOption,
    /// An odd number: an even count tolerates no more failures than the odd one below it.
    Replicas,
    /// A selection of nodes by their locality, such as `region=eu,zone=a`.
    Locality,
    /// `7 days`.
    Interval,
    /// Any text of 1 to 63 bytes.
    Name,
}

/// Maximum replication factor of a table.
const REPLICAS_MAX: i64 = 7;
const INT_MAX: i64 = i32::MAX as i64;
/// The namespace of parameters for TOAST tables, which Pontoon does not have.
const TOAST: &str = "toast.";

/// The parameters of tables.
const TABLE_PARAMETERS: &[(&str, Kind)] = &[
    (REPLICAS, Kind::Replicas),
    (PLACEMENT, Kind::Locality),
    (LEADERS, Kind::Locality),
    (RETENTION, Kind::Interval),
    (TENANT_GROUP, Kind::Name),
    ("fillfactor", Kind::Integer(10, 100)),
    ("parallel_workers", Kind::Integer(0, 1_024)),
    ("toast_tuple_target", Kind::Integer(128, 8_160)),
    ("user_catalog_table", Kind::Boolean),
    ("autovacuum_analyze_scale_factor", Kind::Real(0.0, 100.0)),
    ("autovacuum_analyze_threshold", Kind::Integer(0, INT_MAX)),
    ("autovacuum_enabled", Kind::Boolean),
    (
        "autovacuum_freeze_max_age",
        Kind::Integer(100_000, 2_000_000_000),
    ),
    ("autovacuum_freeze_min_age", Kind::Integer(0, 1_000_000_000)),
    (
        "autovacuum_freeze_table_age",
        Kind::Integer(0, 2_000_000_000),
    ),
    (
        "autovacuum_multixact_freeze_max_age",
        Kind::Integer(10_000, 2_000_000_000),
    ),
    (
        "autovacuum_multixact_freeze_min_age",
        Kind::Integer(0, 1_000_000_000),
    ),
    (
        "autovacuum_multixact_freeze_table_age",
        Kind::Integer(0, 2_000_000_000),
    ),
    ("autovacuum_vacuum_cost_delay", Kind::Real(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", Kind::Integer(1, 10_000)),
    (
        "autovacuum_vacuum_insert_scale_factor",
        Kind::Real(0.0, 100.0),
    ),
    (
        "autovacuum_vacuum_insert_threshold",
        Kind::Integer(-1, INT_MAX),
    ),
    ("autovacuum_vacuum_scale_factor", Kind::Real(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", Kind::Integer(0, INT_MAX)),
    ("log_autovacuum_min_duration", Kind::Integer(-1, INT_MAX)),
    ("vacuum_index_cleanup", Kind::OnOffAuto),
    ("vacuum_truncate", Kind::Boolean),
];

/// The options of views.
const VIEW_OPTIONS: &[(&str, Kind)] = &[
    (CHECK_OPTION, Kind::CheckOption),
    ("security_barrier", Kind::Boolean),
    ("security_invoker", Kind::Boolean),
];

/// The parameters of the indexes of an access method.
fn index_parameters(method: &str) -> &'static [(&'static str, Kind)] {
    const FILLFACTOR: (&str, Kind) = ("fillfactor", Kind::Integer(10, 100));
    match method {
        "btree" => &[FILLFACTOR, ("deduplicate_items", Kind::Boolean)],
        "gin" => &[
            ("fastupdate", Kind::Boolean),
            ("gin_pending_list_limit", Kind::Integer(64, INT_MAX)),
        ],
        "gist" => &[FILLFACTOR, ("buffering", Kind::OnOffAuto)],
        "brin" => &[
            ("pages_per_range", Kind::Integer(1, 131_072)),
            ("autosummarize", Kind::Boolean),
        ],
        _ => &[FILLFACTOR],
    }
}

pub(crate) fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl Kind {
    /// Validates a value of the parameter `name`.
    fn check(self, name: &str, value: &str) -> Result<(), SqlError> {
        let wrong = |kind| {
            invalid(format!(
                "invalid value for {kind}option \"{name}\": {value}"
            ))
        };
        let bounds = |holds: bool, from: String, to: String| match holds {
            true => Ok(()),
            false => Err(
                invalid(format!("value {value} out of bounds for option \"{name}\""))
                    .with_detail(format!("Valid values are between \"{from}\" and \"{to}\".")),
            ),
        };
        match self {
            Self::Boolean => match parse_bool(value) {
                Some(_) => Ok(()),
                None => Err(wrong("boolean ")),
            },
            Self::Integer(from, to) => {
                let number: i64 = value.trim().parse().map_err(|_| wrong("integer "))?;
                bounds(
                    (from..=to).contains(&number),
                    from.to_string(),
                    to.to_string(),
                )
            }
            Self::Real(from, to) => {
                let number: f64 = value.trim().parse().map_err(|_| wrong("floating point "))?;
                let shown = |bound| format!("{bound:.6}");
                bounds((from..=to).contains(&number), shown(from), shown(to))
            }
            Self::OnOffAuto if value == "auto" || parse_bool(value).is_some() => Ok(()),
            Self::OnOffAuto => {
                Err(wrong("enum ").with_detail("Valid values are \"on\", \"off\", and \"auto\"."))
            }
            Self::CheckOption if CheckOption::parse(value).is_some() => Ok(()),
            Self::CheckOption => {
                Err(wrong("enum ").with_detail("Valid values are \"local\" and \"cascaded\"."))
            }
            Self::Replicas => {
                Self::Integer(1, REPLICAS_MAX).check(name, value)?;
                match value.trim().parse::<i64>() {
                    Ok(number) if number % 2 == 1 => Ok(()),
                    _ => Err(wrong("").with_detail(
                        "An even number of replicas tolerates no more failures than the \
                         odd number below it.",
                    )),
                }
            }
            Self::Interval => match retention_ms(value) {
                None => Err(wrong("interval ")),
                Some(ms) if ms < RETENTION_MIN_MS => Err(wrong("")
                    .with_detail("The retention period of a table must be at least 10 minutes.")),
                Some(_) => Ok(()),
            },
            Self::Name if (1..=63).contains(&value.len()) => Ok(()),
            Self::Name => Err(wrong("").with_detail("A name has 1 to 63 bytes.")),
            Self::Locality => match value.parse::<Constraint>() {
                Ok(_) => Ok(()),
                Err(error) => Err(wrong("").with_detail(format!("{error}."))),
            },
        }
    }
}

/// Fails unless all options are known parameters with valid values.
fn check(options: &[StorageOption], known: &[(&str, Kind)]) -> Result<(), SqlError> {
    for (n, StorageOption { name, value }) in options.iter().enumerate() {
        let of_toast = name.strip_prefix(TOAST);
        if let (None, Some((namespace, _))) = (of_toast, name.split_once('.')) {
            let message = format!("unrecognized parameter namespace \"{namespace}\"");
            return Err(invalid(message));
        }
        let plain = of_toast.unwrap_or(name);
        let kind = known.iter().find(|(known, _)| *known == plain);
        let kind = kind.filter(|_| of_toast.is_none_or(is_toast_option));
        let Some((_, kind)) = kind else {
            return Err(invalid(format!("unrecognized parameter \"{plain}\"")));
        };
        if options.iter().take(n).any(|before| before.name == *name) {
            return Err(invalid(format!(
                "parameter \"{plain}\" specified more than once"
            )));
        }
        kind.check(plain, value.as_deref().unwrap_or("true"))?;
    }
    Ok(())
}

fn is_toast_option(name: &str) -> bool {
    name.contains("vacuum") && !name.contains("analyze")
}

/// Validates the options of a column.
pub(crate) fn check_column(options: &[StorageOption]) -> Result<(), SqlError> {
    let count = Kind::Real(-1.0, f64::MAX);
    check(
        options,
        &[("n_distinct", count), ("n_distinct_inherited", count)],
    )
}

/// The options of a new table in their stored form.
pub(crate) fn of_new_table(options: &[StorageOption]) -> Result<Vec<String>, SqlError> {
    let mut kept = Vec::with_capacity(options.len());
    for option in options {
        // PostgreSQL's legacy option for row OIDs.
        if option.name == "oids" {
            match parse_bool(option.value.as_deref().unwrap_or("true")) {
                Some(false) => continue,
                _ => {
                    return Err(SqlError::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "tables declared WITH OIDS are not supported",
                    ));
                }
            }
        }
        kept.push(option.clone());
    }
    check(&kept, TABLE_PARAMETERS)?;
    Ok(changed(&[], &kept))
}

/// Validates the options of an index.
pub(crate) fn check_index(method: &str, options: &[StorageOption]) -> Result<(), SqlError> {
    check(options, index_parameters(method))
}

/// The stored options `kept` (`name=value`) with those in `set` added or replaced. TOAST options are not
/// stored.
pub(crate) fn changed(kept: &[String], set: &[StorageOption]) -> Vec<String> {
    let mut kept = without(kept, set);
    let set = set.iter().filter(|option| !option.name.starts_with(TOAST));
    kept.extend(set.map(|StorageOption { name, value }| {
        let value = value.as_deref().unwrap_or("true");
        format!("{name}={value}")
    }));
    kept
}

/// The stored options `kept` (`name=value`) except those named in `names`.
pub(crate) fn without(kept: &[String], names: &[StorageOption]) -> Vec<String> {
    let stays = |option: &&String| {
        let name = option.split_once('=').map_or("", |(name, _)| name);
        !names.iter().any(|option| option.name == name)
    };
    kept.iter().filter(stays).cloned().collect()
}

/// The error for `action` ("SET" or "RESET") on a sequence, which has no parameters.
fn optionless(relation: &Relation, action: &str) -> SqlError {
    let name = relation.name();
    SqlError::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("ALTER action {action} cannot be performed on relation \"{name}\""),
    )
    .with_detail(format!(
        "This operation is not supported for {}s.",
        relation.kind_name()
    ))
}

impl Ddl {
    /// ALTER ... SET (...).
    pub(crate) fn set_options(
        &mut self,
        relation: &Relation,
        options: &[StorageOption],
    ) -> Result<(), SqlError> {
        match relation {
            Relation::Table(table) => {
                check(options, TABLE_PARAMETERS)?;
                let mut new = TableDesc::clone(table);
                new.options = changed(&table.options, options);
                let rule_changed = rule_of(&new) != rule_of(table)
                    || new.option(TENANT_GROUP) != table.option(TENANT_GROUP);
                let table = self.change.put_table(new)?;
                if rule_changed {
                    self.warn_if_unplaceable(&table);
                }
                Ok(())
            }
            Relation::Index(table, index) => {
                check_index(index.method.name(), options)?;
                self.put_index_options(table, index, changed(&index.options, options))
            }
            Relation::View(view) => self.put_view(TableDesc::clone(view), options),
            other @ (Relation::Sequence(_) | Relation::Composite(_)) => {
                Err(optionless(other, "SET"))
            }
        }
    }

    /// Writes a view with further options.
    pub(crate) fn put_view(
        &mut self,
        mut view: TableDesc,
        options: &[StorageOption],
    ) -> Result<(), SqlError> {
        check(options, VIEW_OPTIONS)?;
        view.options = changed(&view.options, options);
        let view = self.change.put_table(view)?;
        if view.check_option().is_none() {
            return Ok(());
        }
        let catalog = self.change.snapshot_so_far();
        let hint = match self.runner.with_bind_context(&catalog, |cx| {
            pontoon_bind::updatable_columns(cx, &view, true)
        }) {
            Ok(columns) if columns.contains(&true) => return Ok(()),
            Ok(_) => {
                "Views that have no updatable columns are not automatically updatable.".to_owned()
            }
            Err(error) => error.detail.as_deref().unwrap_or_default().to_owned(),
        };
        let message = "WITH CHECK OPTION is supported only on automatically updatable views";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint))
    }

    /// ALTER ... RESET (...).
    pub(crate) fn reset_options(
        &mut self,
        relation: &Relation,
        options: &[StorageOption],
    ) -> Result<(), SqlError> {
        if options.iter().any(|option| option.value.is_some()) {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "RESET must not include values for parameters",
            ));
        }
        match relation {
            Relation::Table(table) => {
                let mut new = TableDesc::clone(table);
                new.options = without(&table.options, options);
                self.change.put_table(new).map(|_| ())
            }
            Relation::Index(table, index) => {
                self.put_index_options(table, index, without(&index.options, options))
            }
            Relation::View(view) => {
                let options = without(&view.options, options);
                self.put_view(
                    TableDesc {
                        options,
                        ..TableDesc::clone(view)
                    },
                    &[],
                )
            }
            other @ (Relation::Sequence(_) | Relation::Composite(_)) => {
                Err(optionless(other, "RESET"))
            }
        }
    }

    fn put_index_options(
        &mut self,
        table: &TableDesc,
        index: &IndexDesc,
        options: Vec<String>,
    ) -> Result<(), SqlError> {
        let mut new = table.clone();
        new.replace_index(IndexDesc {
            options,
            ..index.clone()
        });
        self.change.put_table(new).map(drop)
    }

    /// Warns if a table's primary key or owner does not suit its tenant group. That is no error, since a dump adds the key later.
    fn warn_if_ungrouped(&mut self, table: &TableDesc) {
        let Some(group) = table.option(TENANT_GROUP) else {
            return;
        };
        // The tenant's type, if that column orders the rows.
        let type_of = |table: &TableDesc| {
            let (position, column) = tenant_column(table)?;
            (table.storage_key.first() == Some(&position)).then_some(column.ty.oid)
        };
        let (catalog, own) = (self.change.snapshot_so_far(), type_of(table));
        let mut members = (catalog.tables.values())
            .filter(|other| other.option(TENANT_GROUP) == Some(group) && type_of(other).is_some());
        let stranger = members.find(|other| (type_of(other), other.owner) != (own, table.owner));
        let (detail, hint) = match stranger {
            _ if own.is_none() => (
                "Only a primary key in CREATE TABLE orders the rows. With one that is added later, only the indexes stay with the group.".to_owned(),
                "Create the table with its primary key, and copy the rows.",
            ),
            Some(other) if other.owner != table.owner => (
                format!("Table \"{}\" has another owner.", other.name),
                "Give all tables of the group one owner.",
            ),
            Some(other) => (
                format!("Its primary key and that of table \"{}\" begin with different types.", other.name),
                "Begin the primary key of each table of the group with the tenant's column.",
            ),
            None => return,
        };
        let message = format!(
            "the rows of table \"{}\" cannot stay with tenant group \"{group}\"",
            table.name
        );
        let warning = SqlError::notice(Severity::Warning, SqlState::SUCCESSFUL_COMPLETION, message);
        self.notices
            .push(warning.with_detail(detail).with_hint(hint));
    }

    /// Warns if the current nodes cannot satisfy a table's placement rule; suitable nodes may join later.
    pub(crate) fn warn_if_unplaceable(&mut self, table: &TableDesc) {
        self.warn_if_ungrouped(table);
        let nodes = self.engine().db.node().router.view().nodes;
        let reason = rule_of(table).and_then(|rule| unsatisfiable_reason(&rule, &nodes));
        // The cluster view of a node is empty right after startup.
        let Some(reason) = reason.filter(|_| !nodes.is_empty()) else {
            return;
        };
        let message = format!(
            "the placement rule of table \"{}\" cannot be satisfied now",
            table.name
        );
        let state = SqlState::SUCCESSFUL_COMPLETION;
        let warning = SqlError::notice(Severity::Warning, state, message);
        self.notices.push(
            warning
                .with_detail(format!("{reason}."))
                .with_hint("The rule takes effect as soon as enough matching nodes are available."),
        );
    }
}
