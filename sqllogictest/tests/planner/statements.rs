//! Makes indexes and statements over the tables of [`super::generated`], from a seed. A statement with a limit sorts
//! by all that it returns, so each has one right answer.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

pub(crate) const TABLES: [&str; 4] = ["large", "medium", "small", "parted"];
const VIEWS: [&str; 5] = [
    "both_tables",
    "ranked",
    "latest",
    "active",
    "rows_below(120)",
];
const COLUMNS: [&str; 17] = [
    "id", "id", "a", "a", "a", "b", "b", "c", "c", "s", "v", "d", "ts", "tz", "n", "f", "ok",
];
const PREDICATES: [&str; 6] = [
    "@ok",
    "NOT @ok",
    "@a IS NULL",
    "@a IS NOT NULL",
    "@c = 1",
    "@b > 100",
];
const EXPRESSIONS: [(&str, &str); 2] = [("upper(@s)", "s"), ("(@a + @c)", "a")];

pub(crate) struct Generator {
    pub(crate) random: SmallRng,
    /// The column and the type of each parameter of the current statement; `None` if it has constants.
    pub(crate) parameters: Option<Vec<(&'static str, &'static str)>>,
    pub(crate) aliases: usize,
}

impl Generator {
    fn below(&mut self, end: i32) -> i32 {
        self.random.random_range(0..end)
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *items.choose(&mut self.random).unwrap()
    }

    fn several(
        &mut self,
        most: i32,
        separator: &str,
        mut item: impl FnMut(&mut Self) -> String,
    ) -> String {
        Vec::from_iter((0..=self.below(most)).map(|_| item(self))).join(separator)
    }

    fn direction(&mut self) -> &'static str {
        self.pick(&[
            "",
            "",
            "",
            " DESC",
            " DESC",
            " NULLS FIRST",
            " DESC NULLS LAST",
        ])
    }

    /// A column or an expression, and the column whose values it has.
    fn key(&mut self, qualifier: &str) -> (String, &'static str) {
        let (column, (expression, like)) = (self.pick(&COLUMNS), self.pick(&EXPRESSIONS));
        match self.below(12) {
            0 => (expression.replace('@', qualifier), like),
            _ => (format!("{qualifier}{column}"), column),
        }
    }

    pub(crate) fn index(&mut self, table: &str) -> String {
        let keys = self.several(3, ", ", |own| own.key("").0 + own.direction());
        match self.below(8) {
            0 | 1 => format!(
                "CREATE INDEX ON {table} ({keys}) WHERE {}",
                self.pick(&PREDICATES).replace('@', "")
            ),
            2 if table != "parted" => format!("CREATE UNIQUE INDEX ON {table} ({keys}, id)"),
            _ => format!("CREATE INDEX ON {table} ({keys})"),
        }
    }

    /// A value of the type `ty`, near those of a column.
    pub(crate) fn constant(&mut self, column: &str, ty: &str) -> String {
        let number = match column {
            "c" | "count" => self.below(8),
            "a" => self.below(50) * self.below(2),
            _ => self.below(260) - 5,
        };
        let value = match (column, ty) {
            _ if self.below(30) == 0 => return format!("NULL::{ty}"),
            (_, "int8" | "numeric") if column != "count" && self.below(30) == 0 => {
                "-3000000000".to_owned()
            }
            ("ok", _) => (number % 2 == 0).to_string(),
            ("pattern", _) => self
                .pick(&["k#%", "k#_", "%#", "k\\#%", "k#", "K#%", "%"])
                .replace('#', &(number % 30).to_string()),
            ("s" | "v", _) => format!("{}{number}", self.pick(&["k", "k", "K"])),
            ("d" | "ts" | "tz", _) if self.below(40) == 0 => {
                self.pick(&["infinity", "-infinity"]).to_owned()
            }
            ("d" | "ts" | "tz", _) => format!(
                "2025-10-{} {}:{}0",
                23 + self.below(8),
                self.below(5),
                3 * self.below(2)
            ),
            (_, "numeric" | "float4" | "float8") => {
                format!("{number}.{}", self.pick(&[0, 0, 1, 5]))
            }
            _ => number.to_string(),
        };
        format!("'{value}'::{ty}")
    }

    fn value(&mut self, column: &'static str) -> String {
        let ty = self.pick(match column {
            "ok" => &["bool"],
            "count" => &["int8"],
            "s" | "v" | "pattern" => &["text", "varchar"],
            "d" | "ts" | "tz" => &["date", "timestamp", "timestamptz"],
            "f" => &["float4", "float8"],
            _ => &["int4", "int4", "int4", "int8", "int2", "numeric"],
        });
        let Some(parameters) = &mut self.parameters else {
            return self.constant(column, ty);
        };
        parameters.push((column, ty));
        format!("${}", parameters.len())
    }

    fn comparison(&mut self) -> &'static str {
        self.pick(&["=", "=", "=", "<", "<=", ">", ">=", "<>"])
    }

    /// A condition on the table with this qualifier.
    fn condition(&mut self, of: &str, depth: i32) -> String {
        let ((key, column), (second, other)) = (self.key(of), self.key(of));
        match self.below(if depth > 0 { 22 } else { 14 }) {
            0 => format!(
                "{key} BETWEEN {} AND {}",
                self.value(column),
                self.value(column)
            ),
            1 | 2 => format!(
                "{key} IN ({})",
                self.several(5, ", ", |own| own.value(column))
            ),
            3 => format!("{key} IS {}", self.pick(&["NULL", "NOT NULL"])),
            4 => self.pick(&PREDICATES).replace('@', of),
            5 => format!(
                "{of}{} LIKE {}",
                self.pick(&["s", "v"]),
                self.value("pattern")
            ),
            6 => format!(
                "({key}, {second}) {} ({}, {})",
                self.comparison(),
                self.value(column),
                self.value(other)
            ),
            7 => format!("({0} IS NULL OR {key} = {0})", self.value(column)),
            8 => format!("{} {} {key}", self.value(column), self.comparison()),
            9..14 => format!("{key} {} {}", self.comparison(), self.value(column)),
            14..17 => format!(
                "({} OR {})",
                self.conditions(of, depth - 1),
                self.condition(of, depth - 1)
            ),
            _ => self.subquery_condition(of, depth - 1),
        }
    }

    fn conditions(&mut self, of: &str, depth: i32) -> String {
        self.several(2, " AND ", |own| own.condition(of, depth))
    }

    /// An item of FROM and its qualifier.
    fn table(&mut self) -> (String, String) {
        self.aliases += 1;
        let name = if self.below(6) == 0 {
            self.pick(&VIEWS)
        } else {
            self.pick(&TABLES)
        };
        (
            format!("{name} t{}", self.aliases),
            format!("t{}.", self.aliases),
        )
    }

    /// Columns whose join has few rows for each.
    fn pair(&mut self) -> (&'static str, &'static str) {
        self.pick(&[
            ("id", "id"),
            ("a", "id"),
            ("b", "id"),
            ("id", "b"),
            ("id", "a"),
            ("c", "id"),
            ("b", "b"),
            ("s", "v"),
            ("tz", "tz"),
        ])
    }

    fn link(&mut self, outer: &str, inner: &str) -> String {
        let (left, right) = self.pair();
        let more = match self.below(8) {
            0 => format!(" AND {inner}c {} {outer}c", self.comparison()),
            1 => format!(" AND {}", self.condition(outer, 0)),
            2 | 3 => format!(" AND {}", self.condition(inner, 0)),
            _ => String::new(),
        };
        format!("{outer}{left} = {inner}{right}{more}")
    }

    fn subquery_condition(&mut self, of: &str, depth: i32) -> String {
        let ((table, inner), (left, right), not) =
            (self.table(), self.pair(), self.pick(&["", "", "NOT "]));
        let filter = if self.below(2) == 0 {
            self.link(of, &inner)
        } else {
            self.conditions(&inner, depth)
        };
        let rest = format!("FROM {table} WHERE {filter}");
        match self.below(7) {
            0 | 1 => format!("{not}EXISTS (SELECT {rest})"),
            2 | 3 => format!("{of}{left} {not}IN (SELECT {inner}{right} {rest})"),
            4 => format!(
                "{of}{left} IN (SELECT {inner}{right} {rest} ORDER BY 1{} LIMIT 3)",
                self.direction()
            ),
            5 => format!("{of}c {} (SELECT count(*) {rest})", self.comparison()),
            _ => format!(
                "{of}{left} {} (SELECT max({inner}{right}) {rest})",
                self.comparison()
            ),
        }
    }

    /// Joined tables, whose qualifiers it adds to `all`.
    fn joins(&mut self, count: i32, all: &mut Vec<String>) -> String {
        let ((mut from, first), start) = (self.table(), all.len());
        all.push(first);
        for _ in 0..count {
            let (outer, at) = (
                all[start..].choose(&mut self.random).unwrap().clone(),
                all.len(),
            );
            let (kind, shape) = (
                self.pick(&["", "", "", "LEFT", "LEFT", "RIGHT", "FULL"]),
                self.below(10),
            );
            let table = if shape == 0 && count < 3 {
                format!("({})", self.joins(1, all))
            } else {
                self.joins(0, all)
            };
            let (link, alias) = (self.link(&outer, &all[at]), all[at].trim_end_matches('.'));
            from += &match (shape, kind) {
                (1, "" | "LEFT") => format!(
                    " {kind} JOIN LATERAL (SELECT * FROM {table} WHERE {link} ORDER BY {alias}.c DESC, {alias}.id LIMIT 2) {alias} ON true"
                ),
                (2, _) => format!(
                    " {kind} JOIN (SELECT * FROM {table} WHERE {}) {alias} ON {link}",
                    self.condition(&all[at], 0)
                ),
                _ => format!(" {kind} JOIN {table} ON {link}"),
            };
        }
        from
    }

    fn write(&mut self) -> String {
        let (target, (other, inner)) = (self.pick(&TABLES), self.table());
        let filter = format!("t.id % 7 = 0 AND {}", self.conditions("t.", 1));
        match self.below(3) {
            0 => format!("DELETE FROM {target} t WHERE {filter} RETURNING id, s"),
            1 => format!(
                "UPDATE {target} t SET c = t.c + 1 FROM {other} WHERE {} AND {filter} RETURNING t.id, t.c",
                self.link("t.", &inner)
            ),
            _ => format!(
                "UPDATE {target} SET a = a + 1 WHERE id IN (SELECT id FROM {target} t WHERE {filter} ORDER BY a, id LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING id, a"
            ),
        }
    }

    /// A statement, and whether its rows have an order.
    pub(crate) fn statement(&mut self) -> (String, bool) {
        if self.below(20) == 0 {
            return (self.write(), false);
        }
        let (mut all, count) = (Vec::new(), self.pick(&[0, 0, 0, 0, 1, 1, 1, 2, 3]));
        let mut from = self.joins(count, &mut all);
        let any = |own: &mut Self| all.choose(&mut own.random).unwrap().clone();
        if count > 1 || self.below(6) > 0 {
            from += " WHERE ";
            from += &self.several(2, " AND ", |own| {
                let of = any(own);
                own.condition(&of, 2)
            });
        }
        let (first, second, direction) = (any(self), any(self), self.direction());
        let mut keys = Vec::from_iter((0..=self.below(2)).map(|_| self.key(&first).0));
        keys.extend((self.below(3) == 0).then(|| self.key(&second).0));
        let order = Vec::from_iter((1..=keys.len()).map(|at| {
            format!(
                "{at}{}",
                if self.below(4) == 0 {
                    self.direction()
                } else {
                    direction
                }
            )
        }));
        let (keys, order) = (keys.join(", "), order.join(", "));
        let (select, more) = match self.below(12) {
            0 | 1 => {
                return (
                    format!("SELECT count(*), sum({first}id), sum({second}b) FROM {from}"),
                    false,
                );
            }
            2 | 3 => return (format!("SELECT {keys} FROM {from}"), false),
            4 => {
                let calls = self.several(2, ", ", |own| {
                    format!(
                        "{}({first}{})",
                        own.pick(&["min", "max"]),
                        own.pick(&COLUMNS[..16])
                    )
                });
                return (format!("SELECT {calls} FROM {from}"), false);
            }
            5 => {
                return (
                    format!("SELECT count(*) FROM (SELECT FROM {from} LIMIT 9) few"),
                    false,
                );
            }
            6 => (format!("SELECT DISTINCT {keys} FROM {from}"), String::new()),
            7 => (
                format!("SELECT {keys}, count({second}a) FROM {from} GROUP BY {keys}"),
                String::new(),
            ),
            8 => {
                let (table, inner) = self.table();
                let link = self.link(&first, &inner);
                (
                    format!(
                        "SELECT {keys}, {first}n, (SELECT sum({inner}c) FROM {table} WHERE {link}) FROM {from}"
                    ),
                    format!(", {first}id"),
                )
            }
            _ => (format!("SELECT {keys} FROM {from}"), String::new()),
        };
        (
            format!(
                "{select} ORDER BY {order}{more} LIMIT {} OFFSET {}",
                self.value("count"),
                self.pick(&[0, 0, 0, 1, 40])
            ),
            true,
        )
    }
}
