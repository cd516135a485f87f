//! [`ExplainReport`]: what EXPLAIN has found, and its formats TEXT and JSON.

use std::fmt::Write as _;

use pontoon_plan::node::JoinType;
use serde_json::{Map, Value, json};

/// An operator of the plan.
#[derive(Default)]
pub(crate) struct ShownOperator {
    /// 0 for the root, and one more for each level below.
    pub(crate) depth: usize,
    /// PostgreSQL's name for it, such as "Seq Scan".
    pub(crate) kind: String,
    /// It is the write itself, and `kind` is its command.
    pub(crate) is_write: bool,
    /// Set for a join, whose `kind` is its method.
    pub(crate) join_type: Option<JoinType>,
    /// Its columns, with VERBOSE.
    pub(crate) output: Vec<String>,
    pub(crate) index: Option<String>,
    /// What it reads or writes, with the key of that in JSON.
    pub(crate) object: Option<(&'static str, String)>,
    /// The estimate of its rows, if that is shown.
    pub(crate) rows: Option<f64>,
}

/// A line of the plan.
pub(crate) enum PlanLine {
    Operator(ShownOperator),
    /// A named property of the latest operator at a depth, such as its filter.
    Detail(usize, &'static str, String),
    /// The next operator computes this CTE for the latest one at a depth.
    Cte(usize, u32),
}

/// What ANALYZE has measured.
pub(crate) struct Measured {
    pub(crate) rows: usize,
    /// `None` without the option TIMING.
    pub(crate) time_ms: Option<f64>,
}

#[derive(Default)]
pub(crate) struct ExplainReport {
    /// The operators in preorder. A statement that runs as several has a root for each.
    pub(crate) plan: Vec<PlanLine>,
    /// Belongs to the first operator.
    pub(crate) measured: Option<Measured>,
    /// Named properties of the whole statement.
    pub(crate) properties: Vec<(&'static str, String)>,
    /// Named durations in milliseconds.
    pub(crate) times_ms: Vec<(&'static str, f64)>,
}

type Object = Map<String, Value>;

const JOIN_TYPE: &str = "Join Type";

fn milliseconds(ms: f64) -> Value {
    json!((ms * 1_000.0).round() / 1_000.0)
}

impl ShownOperator {
    fn text(&self) -> String {
        let kind = match self.join_type {
            None | Some(JoinType::Inner) => self.kind.clone(),
            Some(other) => format!("{} {other:?} Join", self.kind.trim_end_matches(" Join")),
        };
        let mut line = match self.depth {
            0 => kind,
            depth => format!("{}->  {kind}", " ".repeat(depth * 6 - 4)),
        };
        line.extend(self.index.iter().map(|index| format!(" using {index}")));
        line.extend(self.object.iter().map(|(_, name)| format!(" on {name}")));
        line.extend(self.rows.map(|rows| format!("  (rows={rows:.0})")));
        line
    }

    fn json(&self) -> Object {
        let mut node = Object::new();
        let kind = if self.is_write {
            "ModifyTable"
        } else {
            &self.kind
        };
        let texts = [
            Some(("Node Type", kind)),
            self.is_write.then_some(("Operation", &*self.kind)),
            self.index.as_deref().map(|index| ("Index Name", index)),
            self.object.as_ref().map(|(key, name)| (*key, &**name)),
        ];
        node.extend(
            texts
                .into_iter()
                .flatten()
                .map(|(key, text)| (key.to_owned(), json!(text))),
        );
        node.extend(
            self.join_type
                .map(|kind| (JOIN_TYPE.to_owned(), json!(format!("{kind:?}")))),
        );
        node.extend((!self.output.is_empty()).then(|| ("Output".to_owned(), json!(self.output))));
        let rows = self.rows.and_then(|rows| format!("{rows:.0}").parse().ok());
        node.extend(rows.map(|rows| ("Plan Rows".to_owned(), Value::Number(rows))));
        node
    }
}

/// Ends the operators of `path`, which leads down from a root, until `depth` of them are left.
fn close_below(path: &mut Vec<Object>, depth: usize, roots: &mut Vec<Object>) {
    while path.len() > depth
        && let Some(mut node) = path.pop()
    {
        let Some(parent) = path.last_mut() else {
            return roots.push(node);
        };
        let is_join = parent.contains_key(JOIN_TYPE);
        if let Value::Array(children) = parent.entry("Plans").or_insert_with(|| json!([])) {
            let side = ["Outer", "Inner"].get(children.len()).filter(|_| is_join);
            node.extend(side.map(|side| ("Parent Relationship".to_owned(), json!(side))));
            children.push(Value::Object(node));
        }
    }
}

impl ExplainReport {
    /// The lines of the format TEXT.
    pub(crate) fn text(&self) -> Vec<String> {
        let indent = |depth: &usize| " ".repeat(depth * 6 + 2);
        let mut lines = Vec::new();
        for line in &self.plan {
            match line {
                PlanLine::Operator(operator) => {
                    lines.push(operator.text());
                    if !operator.output.is_empty() {
                        lines.push(format!(
                            "{}Output: {}",
                            indent(&operator.depth),
                            operator.output.join(", ")
                        ));
                    }
                }
                PlanLine::Detail(depth, name, value) => {
                    lines.push(format!("{}{name}: {value}", indent(depth)))
                }
                PlanLine::Cte(depth, cte) => lines.push(format!("{}CTE {cte}", indent(depth))),
            }
        }
        if let (Some(first), Some(Measured { rows, time_ms })) = (lines.first_mut(), &self.measured)
        {
            let time = time_ms
                .map(|ms| format!("time={ms:.3} "))
                .unwrap_or_default();
            let _ = write!(first, " (actual {time}rows={rows} loops=1)");
        }
        lines.extend(
            self.properties
                .iter()
                .map(|(name, value)| format!("{name}: {value}")),
        );
        lines.extend(
            self.times_ms
                .iter()
                .map(|(name, ms)| format!("{name}: {ms:.3} ms")),
        );
        lines
    }

    /// The format JSON: an array with an object for each root.
    pub(crate) fn json(&self) -> String {
        let mut roots = self
            .trees()
            .into_iter()
            .map(|root| Object::from_iter([("Plan".to_owned(), Value::Object(root))]));
        let mut first = roots.next().unwrap_or_default();
        first.extend(
            self.properties
                .iter()
                .map(|(name, value)| ((*name).to_owned(), json!(value))),
        );
        first.extend(
            self.times_ms
                .iter()
                .map(|(name, ms)| ((*name).to_owned(), milliseconds(*ms))),
        );
        let all = Value::Array(
            std::iter::once(first)
                .chain(roots)
                .map(Value::Object)
                .collect(),
        );
        format!("{all:#}")
    }

    fn trees(&self) -> Vec<Object> {
        let (mut path, mut roots, mut cte) = (Vec::new(), Vec::new(), None);
        let mut measured = self.measured.as_ref();
        for line in &self.plan {
            match line {
                PlanLine::Operator(operator) => {
                    close_below(&mut path, operator.depth, &mut roots);
                    let mut node = operator.json();
                    node.extend(
                        cte.take()
                            .map(|cte| ("Subplan Name".to_owned(), json!(format!("CTE {cte}")))),
                    );
                    if let Some(Measured { rows, time_ms }) = measured.take() {
                        node.extend(
                            time_ms.map(|ms| ("Actual Total Time".to_owned(), milliseconds(ms))),
                        );
                        node.insert("Actual Rows".to_owned(), json!(rows));
                        node.insert("Actual Loops".to_owned(), json!(1));
                    }
                    path.push(node);
                }
                PlanLine::Detail(depth, name, value) => {
                    if let Some(node) = path.get_mut(*depth) {
                        // An operator can have several filters.
                        let earlier = node.get(*name).and_then(Value::as_str);
                        let value = earlier
                            .map_or(value.clone(), |earlier| format!("{earlier} AND {value}"));
                        node.insert((*name).to_owned(), json!(value));
                    }
                }
                PlanLine::Cte(_, number) => cte = Some(number),
            }
        }
        close_below(&mut path, 0, &mut roots);
        roots
    }
}
