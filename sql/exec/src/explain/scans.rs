//! The nodes of the operators that read a table, a function or a CTE.

use pontoon_base::keywords;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::IndexDesc;
use pontoon_catalog::table::key::is_primary;
use pontoon_plan::node::{Access, IndexSearch, Op, Plan, TableScan};
use pontoon_types::terms::TermQuery;
use serde_json::json;

use super::operators::PlanPrinter;
use super::report::ShownNode;

const RELATION: &str = "Relation Name";

/// The name of a secondary index or of the primary key, which a table may lack.
fn index_name<'s>(scan: &'s TableScan, index: Option<&'s IndexDesc>) -> Option<&'s str> {
    index
        .or_else(|| {
            scan.table
                .indexes
                .iter()
                .map(AsRef::as_ref)
                .find(|own| is_primary(own))
        })
        .map(|index| &*index.name)
}

fn search_node(scan: &TableScan, search: &TermQuery<IndexSearch>) -> ShownNode {
    let mut kind = "Bitmap Heap Scan";
    let mut indexes = Vec::from_iter(search.leaves().into_iter().filter_map(|leaf| match leaf {
        IndexSearch::Keys(keys) => index_name(scan, keys.index.as_deref()),
        IndexSearch::Terms(terms) => {
            kind = "Inverted Index Scan";
            Some(&terms.index.name)
        }
    }));
    indexes.sort_unstable();
    indexes.dedup();
    let indexes = indexes.join(", ");
    ShownNode::new(kind).titled(format!("{kind} using {indexes}"), "Index Name", &indexes)
}

/// The node of a scan without its table, and the conditions that give its keys.
fn access_node(scan: &TableScan) -> (ShownNode, &[Expr]) {
    let (index, conditions) = match &scan.access {
        Access::Search(access) => return (search_node(scan, &access.search), &access.conditions),
        Access::Key(keys) if keys.is_by_ctid => {
            let kind = keys.range.as_ref().map_or("Tid Scan", |_| "Tid Range Scan");
            return (ShownNode::new(kind), &keys.conditions);
        }
        Access::Key(keys) => (keys.index.as_deref(), keys.conditions.as_slice()),
        _ if scan.is_ordered => (None, &[][..]),
        _ => return (ShownNode::new("Seq Scan"), &[]),
    };
    let Some(index) = index_name(scan, index) else {
        return (ShownNode::new("Tid Range Scan"), conditions);
    };
    let kind = if scan.entries.is_some() {
        "Index Only Scan"
    } else {
        "Index Scan"
    };
    let (direction, shown) = if scan.reverse {
        ("Backward", " Backward")
    } else {
        ("Forward", "")
    };
    let mut node = ShownNode::new(kind).titled(
        format!("{kind}{shown} using {}", keywords::quoted(index)),
        "Index Name",
        index,
    );
    node.identity.push(("Scan Direction", json!(direction)));
    (node, conditions)
}

impl PlanPrinter<'_> {
    /// The node of an operator without inputs. It names the operator's columns.
    pub(super) fn source(&mut self, plan: &Plan) -> ShownNode {
        let (kind, key, name) = match &plan.op {
            Op::Scan(scan) => return self.table_scan(plan, scan),
            Op::Virtual { table, .. } => ("Catalog Scan", RELATION, table.name.to_owned()),
            Op::Values(rows) if rows.len() > 1 => ("Values Scan", "Alias", "*VALUES*".to_owned()),
            Op::Function { function, .. } => {
                ("Function Scan", "Function Name", function.name().to_owned())
            }
            Op::CteRef { cte, .. } => {
                let kind = if self.recursions.contains(cte) {
                    "WorkTable Scan"
                } else {
                    "CTE Scan"
                };
                (
                    kind,
                    "CTE Name",
                    self.ctes.get(cte).cloned().unwrap_or_default(),
                )
            }
            other => {
                self.names.columns.extend(
                    plan.columns
                        .iter()
                        .map(|column| (column.id, (None, column.name.to_string()))),
                );
                let node = ShownNode::new("Result");
                return if matches!(other, Op::Empty) {
                    node.with("One-Time Filter", "false")
                } else {
                    node
                };
            }
        };
        self.reading(ShownNode::new(kind), plan, (key, &name), &name)
    }

    /// Adds the object that a node reads. A repeated alias gets a number.
    fn reading(
        &mut self,
        node: ShownNode,
        plan: &Plan,
        (key, name): (&'static str, &str),
        alias: &str,
    ) -> ShownNode {
        let alias = match *self
            .aliases
            .entry(alias.to_owned())
            .and_modify(|uses| *uses += 1)
            .or_default()
        {
            0 => alias.to_owned(),
            earlier => format!("{alias}_{earlier}"),
        };
        let (mut title, quoted) = (
            format!("{} on {}", node.title, keywords::quoted(name)),
            keywords::quoted(&alias).to_string(),
        );
        title.extend((alias != name).then(|| format!(" {quoted}")));
        self.names.columns.extend(plan.columns.iter().map(|column| {
            (
                column.id,
                (
                    Some(quoted.clone()),
                    keywords::quoted(&column.name).to_string(),
                ),
            )
        }));
        let mut node = ShownNode {
            alias: Some(quoted),
            ..node.titled(title, key, name)
        };
        node.identity.push(("Alias", json!(alias)));
        node
    }

    fn table_scan(&mut self, plan: &Plan, scan: &TableScan) -> ShownNode {
        let (node, conditions) = access_node(scan);
        let mut node = self.reading(
            node,
            plan,
            (RELATION, &scan.table.name),
            scan.alias.as_deref().unwrap_or(&scan.table.name),
        );
        self.names
            .columns
            .extend(scan.key_columns.iter().map(|column| {
                (
                    column.id,
                    (
                        node.alias.clone(),
                        keywords::quoted(&column.name).to_string(),
                    ),
                )
            }));
        self.add_subplans(plan, &mut node);
        self.add_conditions(&mut node, "Index Cond", conditions);
        self.add_conditions(&mut node, "Filter", &scan.filter);
        let choice = self.choices.get(&plan.id).cloned().unwrap_or_default();
        if !choice.filtered_columns.is_empty() {
            node = node.with("Dynamic Filter", choice.filtered_columns);
        }
        if choice.workers > 1 {
            node.title.insert_str(0, "Parallel ");
            node.identity
                .iter_mut()
                .filter(|(name, _)| *name == "Parallel Aware")
                .for_each(|(_, value)| *value = json!(true));
            node = node.with("Workers Planned", choice.workers);
        }
        node
    }
}
