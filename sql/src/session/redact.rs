//! Removes from the error of a violated constraint the values that the current role may not read, and names
//! the tables in that of a conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};

use super::state::Session;

/// Whether a role may read all rows and columns of a table, directly or through a parent.
fn may_read(rights: &Rights<'_>, table: &Arc<TableDesc>) -> bool {
    let mut parents = table
        .inheritance
        .parents
        .iter()
        .filter_map(|oid| rights.catalog.tables.get(oid));
    if rights.is_subject_to_policies(table) {
        return false;
    }
    rights.has(&Securable::Relation(Arc::clone(table)), Privileges::SELECT)
        || (table.is_partition() && parents.any(|parent| may_read(rights, parent)))
}

/// The table whose values the error shows, if that is known.
fn shown_table<'a>(error: &SqlError, catalog: &'a CatalogSnapshot) -> Option<&'a Arc<TableDesc>> {
    let oid = catalog.relation_in(
        catalog.schema_named(error.schema.as_deref()?)?,
        error.table.as_deref()?,
    )?;
    let table = catalog.tables.get(&oid)?;
    let key = table
        .foreign_keys
        .iter()
        .find(|key| error.constraint.as_ref() == Some(&key.name));
    let parent = key
        .filter(|_| error.shows_referenced_key)
        .and_then(|key| catalog.tables.get(&key.parent));
    Some(parent.unwrap_or(table))
}

impl Session {
    fn conflict_detail(&self) -> Option<String> {
        let catalog = self.shared.catalog.latest();
        let used = self.shared.used_tables.lock().all();
        let tables = used.iter().filter_map(|oid| catalog.tables.get(oid));
        let names = BTreeSet::from_iter(
            tables
                .filter(|own| own.view.is_none())
                .map(|own| format!("\"{}\"", own.name)),
        );
        let names = Vec::from_iter(names).join(" or ");
        (!names.is_empty()).then(|| format!("Another transaction has changed table {names}."))
    }

    /// An error as the client may see it. The server calls this before it sends one.
    pub fn redacted(&self, mut error: SqlError) -> SqlError {
        if error.state == SqlState::SERIALIZATION_FAILURE
            && error.detail.is_none()
            && !error.is_raised()
        {
            error.0.detail = self.conflict_detail();
        }
        let shows_values = error.state.code().starts_with("23")
            || error.state == SqlState::WITH_CHECK_OPTION_VIOLATION;
        if shows_values && error.detail.is_some() && !error.is_raised() {
            let (role, catalog) = &self.last_rights;
            let catalog = catalog
                .clone()
                .unwrap_or_else(|| self.shared.catalog.latest());
            let rights = catalog.rights(*role);
            let is_readable = |table| may_read(&rights, table);
            if !rights.is_superuser() && !shown_table(&error, &catalog).is_some_and(is_readable) {
                error.0.detail = None;
            }
        }
        error
    }
}
