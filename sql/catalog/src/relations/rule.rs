//! The rules of a table or view, and what they share with policies: both are parts of a relation that hold stored
//! queries, and so depend on other relations.

use std::sync::Arc;

use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerMode};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use crate::access::policy::StoredCondition;
use crate::desc::{CatalogSnapshot, TableDesc};

/// A rule on INSERT, UPDATE or DELETE.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RuleDesc {
    pub oid: Oid,
    pub name: String,
    pub event: TriggerEvent,
    pub is_instead: bool,
    pub has_condition: bool,
    /// One of its commands has RETURNING.
    pub returns: bool,
    pub mode: TriggerMode,
    /// What follows AS in CREATE RULE, in the form of a view's query.
    pub body: StoredCondition,
    pub comment: Option<String>,
}

impl RuleDesc {
    /// Whether its commands take the place of every write of its event.
    pub fn replaces_write(&self) -> bool {
        self.is_instead && !self.has_condition
    }
}

/// A policy or a rule.
#[derive(Clone)]
pub struct QueryHolder<'a> {
    pub oid: Oid,
    pub is_rule: bool,
    pub name: &'a str,
    pub texts: Vec<&'a StoredCondition>,
}

impl TableDesc {
    /// The rules that rewrite a write in a session that `is_replica`, or in any other, in the order of their names.
    pub fn rules_on(
        &self,
        event: TriggerEvent,
        is_replica: bool,
    ) -> impl Iterator<Item = &Arc<RuleDesc>> {
        let all = self.rules.iter();
        all.filter(move |own| own.event == event && own.mode.is_enabled(is_replica))
    }

    pub fn query_holders(&self) -> impl Iterator<Item = QueryHolder<'_>> {
        let policies = self.row_security.policies.iter().map(|own| QueryHolder {
            oid: own.oid,
            is_rule: false,
            name: &own.name,
            texts: own.conditions().collect(),
        });
        policies.chain(self.rules.iter().map(|own| QueryHolder {
            oid: own.oid,
            is_rule: true,
            name: &own.name,
            texts: vec![&own.body],
        }))
    }

    /// The stored texts of its policies and rules.
    pub fn held_queries(&self) -> impl Iterator<Item = &StoredCondition> {
        let bodies = self.rules.iter().map(|own| &own.body);
        self.row_security.conditions().chain(bodies)
    }
}

impl CatalogSnapshot {
    /// The policies and rules that use a relation, each with its table.
    pub fn holders_using(
        &self,
        relation: Oid,
    ) -> impl Iterator<Item = (&Arc<TableDesc>, QueryHolder<'_>)> {
        let tables = self.users_of(relation);
        let all = tables.flat_map(|table| std::iter::repeat(table).zip(table.query_holders()));
        all.filter(move |(_, own)| own.texts.iter().any(|sql| sql.depends.contains(&relation)))
    }

    /// The rule with this OID, and its relation.
    pub fn rule(&self, oid: Oid) -> Option<(&Arc<TableDesc>, &Arc<RuleDesc>)> {
        let table = self.owning_table(oid)?;
        Some((table, table.rules.iter().find(|own| own.oid == oid)?))
    }
}
