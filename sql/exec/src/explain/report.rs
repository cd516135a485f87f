//! [`ShownNode`]: an operator as EXPLAIN shows it. [`ExplainReport`]: the formats TEXT and JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_base::stack::with_stack;
use pontoon_plan::node::Cost;
use serde_json::{Map, Value, json};

use super::statement::ExplainOptions;
use crate::measure::Measured;

type Properties = Vec<(&'static str, Value)>;

#[derive(Default)]
pub(super) struct ShownNode {
    /// Its line in TEXT, such as "Seq Scan on t", and the same in JSON.
    pub(super) title: String,
    pub(super) identity: Properties,
    /// Conditions and keys.
    pub(super) details: Properties,
    /// Its columns, with VERBOSE.
    pub(super) output: Vec<String>,
    /// The alias of the table that it reads.
    pub(super) alias: Option<String>,
    pub(super) cost: Cost,
    pub(super) rows: f64,
    pub(super) row_bytes: u32,
    /// `None` until its operator sets it.
    pub(super) measured: Option<Measured>,
    /// What it is to its parent, and its name if it is a subplan.
    pub(super) relationship: Option<&'static str>,
    pub(super) label: Option<String>,
    pub(super) inputs: Vec<Self>,
}

impl ShownNode {
    /// A node of PostgreSQL's type `kind`.
    pub(super) fn new(kind: &str) -> Self {
        Self {
            title: kind.to_owned(),
            identity: vec![("Node Type", json!(kind)), ("Parallel Aware", json!(false))],
            ..Self::default()
        }
    }

    /// Gives it a title of its own, which JSON has as the property `name`.
    pub(super) fn titled(
        mut self,
        title: impl Into<String>,
        name: &'static str,
        value: &str,
    ) -> Self {
        self.title = title.into();
        self.identity.push((name, json!(value)));
        self
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.details.push((name, value.into()));
        self
    }

    pub(super) fn labelled(self, relationship: &'static str, label: String) -> Self {
        Self {
            relationship: Some(relationship),
            label: Some(label),
            ..self
        }
    }

    /// Makes it a node that has the figures of its only input.
    pub(super) fn above(self, input: Self) -> Self {
        let Self {
            cost,
            rows,
            row_bytes,
            measured,
            ..
        } = input;
        let measured = measured.map(|all| Measured { removed: 0, ..all });
        Self {
            cost,
            rows,
            row_bytes,
            measured,
            output: input.output.clone(),
            inputs: vec![Self {
                relationship: Some("Outer"),
                ..input
            }],
            ..self
        }
    }

    pub(super) fn write(command: &str, table: &str, source: Self) -> Self {
        let (initial, rest) = command.split_at(1);
        let verb = format!("{initial}{}", rest.to_lowercase());
        let mut node = Self::new("ModifyTable")
            .titled(format!("{verb} on {table}"), "Operation", &verb)
            .above(source);
        node.identity
            .extend([("Relation Name", json!(table)), ("Alias", json!(table))]);
        Self {
            output: Vec::new(),
            ..node
        }
    }

    /// What both formats list below the node's title.
    fn properties(&self) -> Properties {
        let output = (!self.output.is_empty()).then(|| ("Output", json!(self.output)));
        let removed = self.measured.filter(|all| all.removed > 0).map(|all| {
            (
                "Rows Removed by Filter",
                rounded(all.per_loop(all.removed as f64), 0),
            )
        });
        let pruned = self
            .measured
            .filter(|all| all.pruned_chunks > 0)
            .map(|all| ("Chunks Pruned", json!(all.pruned_chunks)));
        output
            .into_iter()
            .chain(self.details.iter().cloned())
            .chain(removed)
            .chain(pruned)
            .collect()
    }
}

impl Measured {
    fn per_loop(&self, sum: f64) -> f64 {
        sum / self.loops.max(1) as f64
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

fn rounded(number: f64, decimals: usize) -> Value {
    format!("{number:.decimals$}").parse().unwrap_or_default()
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text_of)).join(", "),
        other => other.to_string(),
    }
}

fn object(properties: Properties) -> Value {
    Value::Object(Map::from_iter(
        properties
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value)),
    ))
}

/// What EXPLAIN shows beside the plan.
#[derive(Default)]
pub(super) struct ExplainReport {
    /// The lines of DataFusion's plan, with VERBOSE.
    pub(super) physical: Vec<String>,
    pub(super) options: ExplainOptions,
    pub(super) properties: Vec<(&'static str, String)>,
    pub(super) times: Vec<(&'static str, Duration)>,
    /// As in [`Measurements`](crate::measure::Measurements).
    pub(super) triggers: BTreeMap<(String, String), (usize, Duration)>,
}

impl ExplainReport {
    /// The rows of the result.
    pub(super) fn lines(&self, root: &ShownNode) -> Vec<String> {
        let times = self
            .times
            .iter()
            .filter(|_| self.options.summary)
            .map(|(name, time)| (*name, milliseconds(*time)));
        if self.options.is_json {
            let mut all = vec![("Plan", self.json(root))];
            all.extend(
                self.properties
                    .iter()
                    .map(|(name, value)| (*name, json!(value))),
            );
            all.extend(
                self.options
                    .analyze
                    .then(|| ("Triggers", self.triggers_json())),
            );
            all.extend(
                (!self.physical.is_empty()).then(|| ("DataFusion Plan", json!(self.physical))),
            );
            all.extend(times.map(|(name, ms)| (name, rounded(ms, 3))));
            return vec![format!("{:#}", Value::Array(vec![object(all)]))];
        }
        let mut lines = Vec::new();
        self.text(root, 0, &mut lines);
        lines.extend(
            self.properties
                .iter()
                .map(|(name, value)| format!("{name}: {value}")),
        );
        lines.extend((!self.physical.is_empty()).then(|| "DataFusion Plan:".to_owned()));
        lines.extend(self.physical.iter().cloned());
        let mut times = times.map(|(name, ms)| format!("{name}: {ms:.3} ms"));
        // The triggers stand between the times of planning and of execution.
        lines.extend(times.next());
        lines.extend(self.trigger_lines().chain(times));
        lines
    }

    fn trigger_lines(&self) -> impl Iterator<Item = String> {
        let tables = || self.triggers.keys().map(|(table, _)| table);
        let has_several_tables = tables().next() != tables().next_back();
        self.triggers
            .iter()
            .map(move |((table, name), (calls, time))| {
                let place = has_several_tables.then(|| format!(" on {table}"));
                let time = self
                    .options
                    .timing
                    .then(|| format!(" time={:.3}", milliseconds(*time)));
                format!(
                    "Trigger {name}{}:{} calls={calls}",
                    place.unwrap_or_default(),
                    time.unwrap_or_default()
                )
            })
    }

    fn triggers_json(&self) -> Value {
        let all = self.triggers.iter().map(|((table, name), (calls, time))| {
            let mut own = vec![("Trigger Name", json!(name)), ("Relation", json!(table))];
            own.extend(
                self.options
                    .timing
                    .then(|| ("Time", rounded(milliseconds(*time), 3))),
            );
            own.push(("Calls", json!(calls)));
            object(own)
        });
        all.collect()
    }

    fn text(&self, node: &ShownNode, mut indent: usize, lines: &mut Vec<String>) {
        if let Some(label) = &node.label {
            lines.push(format!("{:indent$}{label}", ""));
            indent += 2;
        }
        let arrow = if indent == 0 { "" } else { "->  " };
        let ShownNode {
            title,
            cost: Cost { first, total },
            rows,
            row_bytes,
            ..
        } = node;
        let mut line = format!("{:indent$}{arrow}{title}", "");
        line.extend(
            (!self.options.no_costs).then(|| {
                format!("  (cost={first:.2}..{total:.2} rows={rows:.0} width={row_bytes})")
            }),
        );
        line.extend(self.options.analyze.then(|| match node.measured {
            None | Some(Measured { loops: 0, .. }) => " (never executed)".to_owned(),
            Some(all) => {
                let [first, total] =
                    [all.first, all.total].map(|time| all.per_loop(milliseconds(time)));
                let time = if self.options.timing {
                    format!("time={first:.3}..{total:.3} ")
                } else {
                    String::new()
                };
                format!(
                    " (actual {time}rows={:.0} loops={})",
                    all.per_loop(all.rows as f64),
                    all.loops
                )
            }
        }));
        lines.push(line);
        indent += arrow.len() + 2;
        lines.extend(
            node.properties()
                .iter()
                .map(|(name, value)| format!("{:indent$}{name}: {}", "", text_of(value))),
        );
        node.inputs
            .iter()
            .for_each(|input| with_stack(|| self.text(input, indent, lines)));
    }

    fn json(&self, node: &ShownNode) -> Value {
        let mut all = node.identity.clone();
        all.extend(
            node.relationship
                .map(|relationship| ("Parent Relationship", json!(relationship))),
        );
        all.extend(
            node.label
                .iter()
                .map(|label| ("Subplan Name", json!(label))),
        );
        if !self.options.no_costs {
            all.extend([
                ("Startup Cost", rounded(node.cost.first, 2)),
                ("Total Cost", rounded(node.cost.total, 2)),
                ("Plan Rows", rounded(node.rows, 0)),
                ("Plan Width", json!(node.row_bytes)),
            ]);
        }
        if let Some(measured) = node.measured.filter(|_| self.options.analyze) {
            let times = [
                ("Actual Startup Time", measured.first),
                ("Actual Total Time", measured.total),
            ];
            all.extend(
                times
                    .into_iter()
                    .filter(|_| self.options.timing)
                    .map(|(name, time)| (name, rounded(measured.per_loop(milliseconds(time)), 3))),
            );
            all.extend([
                (
                    "Actual Rows",
                    rounded(measured.per_loop(measured.rows as f64), 0),
                ),
                ("Actual Loops", json!(measured.loops)),
            ]);
        }
        all.extend(node.properties());
        all.extend((!node.inputs.is_empty()).then(|| {
            (
                "Plans",
                node.inputs
                    .iter()
                    .map(|input| with_stack(|| self.json(input)))
                    .collect(),
            )
        }));
        object(all)
    }
}
