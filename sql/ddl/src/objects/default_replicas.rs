//! The default replica counts of the cluster and of a database: the variable `pontoon.replicas`.
//!
//! It is stored with their other settings. The placement planner reads no catalog, so the same transaction writes
//! it as placement rules: one for the cluster, and one for each table of a database.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::relations::placement::{cluster_rule, stored_rule};
use pontoon_catalog::settings::variables::{DEFAULT_REPLICAS, join_set_values, parse_replicas};
use pontoon_kv::cluster::Rule;
use pontoon_kv::placement::unsatisfiable_reason;
use pontoon_parse::statement::SetValue;
use pontoon_types::Oid;

use super::database::set_variable;
use crate::execute::Ddl;

impl Ddl {
    /// [`set_variable`] with the rights of the current role, and a notice if the variable has no effect.
    pub(crate) fn store_setting(
        &self,
        settings: &mut Vec<(String, String)>,
        variable: Option<(&str, Option<&[SetValue]>)>,
    ) -> Result<(), SqlError> {
        set_variable(settings, variable, self.rights().is_superuser())?;
        if let Some((name, Some(values))) = variable {
            let value = join_set_values(name, values)?;
            self.runner.shared.note_assignment(name, value.as_deref());
        }
        Ok(())
    }

    /// [`set_variable`] for the settings of a database or of the cluster, which may hold a default replica count.
    pub(crate) fn set_variable_or_replicas(
        &mut self,
        settings: &mut Vec<(String, String)>,
        variable: Option<(&str, Option<&[SetValue]>)>,
    ) -> Result<(), SqlError> {
        let Some((name, values)) =
            variable.filter(|(name, _)| name.eq_ignore_ascii_case(DEFAULT_REPLICAS))
        else {
            return self.store_setting(settings, variable);
        };
        settings.retain(|(known, _)| known != DEFAULT_REPLICAS);
        if let Some(value) = values.map_or(Ok(None), |values| join_set_values(name, values))? {
            self.require_server_code()?;
            let replicas = parse_replicas(&value)?;
            settings.push((DEFAULT_REPLICAS.to_owned(), replicas.to_string()));
            self.warn_if_too_few_nodes(replicas);
        }
        Ok(())
    }

    /// Writes the rule with the new default of the cluster.
    pub(crate) fn put_cluster_replicas(&mut self, replicas: Option<u8>) -> Result<(), SqlError> {
        self.change
            .write_rule(Rule::OF_CLUSTER, replicas.map(cluster_rule))
    }

    /// Rewrites the rules of a database's tables for its new default. The lock of that change keeps other
    /// transactions from creating a table meanwhile.
    pub(super) async fn spread_default_replicas(
        &mut self,
        database: Oid,
        replicas: Option<u8>,
    ) -> Result<(), SqlError> {
        let objects = if database == self.catalog().database {
            self.change.snapshot_so_far()
        } else {
            let objects = self.objects_of(database).await?;
            self.change.rely_on(&objects);
            objects
        };
        for table in objects.tables.values() {
            // Views and temporary tables have no rule under any default.
            if stored_rule(table, database, Some(1)).is_some() {
                self.change
                    .write_rule(table.storage, stored_rule(table, database, replicas))?;
            }
        }
        Ok(())
    }

    fn warn_if_too_few_nodes(&mut self, replicas: u8) {
        let nodes = self.engine().db.node().router.view().nodes;
        // The cluster view of a node is empty right after startup.
        let reason = unsatisfiable_reason(&cluster_rule(replicas), &nodes);
        if let Some(reason) = reason.filter(|_| !nodes.is_empty()) {
            let message = format!("the default takes full effect when nodes are added: {reason}");
            self.warn(SqlState::WARNING, message);
        }
    }
}
