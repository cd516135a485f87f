//! Generates statements whose answer shows for which rows, and in which order, their expressions are computed.
//!
//! An expression fails for the rows that its guard excludes, or a function records the rows that it is given. Each
//! shape has one answer under every plan of PostgreSQL.

use super::generator::Generator;
use super::table::NAMES;
use super::tree::{Part, Role, Tree};

/// The key of a row, as a number from 0 to 6.
const SMALL: &str = "abs(k % 7)";

/// `seen` adds its argument to a setting, and `total` reads that.
const RECORDERS: [&str; 3] = [
    "SET LOCAL generated.total = '0'",
    "CREATE FUNCTION total() RETURNS int8 LANGUAGE plpgsql \
     AS $$ BEGIN RETURN current_setting('generated.total'); END $$",
    "CREATE FUNCTION seen(v int) RETURNS int LANGUAGE plpgsql \
     AS $$ BEGIN PERFORM set_config('generated.total', (total() + coalesce(v, 0))::text, true); RETURN v; END $$",
];

/// Fails for the rows of which `hidden` is true.
fn failing_for(hidden: &str) -> String {
    format!(
        "CREATE FUNCTION shown(k int) RETURNS int IMMUTABLE COST 0.001 LANGUAGE plpgsql \
         AS $$ BEGIN IF {hidden} THEN RAISE 'saw %', k; END IF; RETURN k; END $$"
    )
}

/// Runs `steps` in a transaction that is rolled back.
fn undone(steps: impl IntoIterator<Item = String>) -> Tree {
    let all = ["BEGIN".to_owned()]
        .into_iter()
        .chain(steps)
        .chain(["ROLLBACK".to_owned()]);
    Tree {
        role: Role::Script,
        parts: all.map(|step| Part::Tree(Tree::text(step))).collect(),
    }
}

impl Generator<'_> {
    /// A table that may be large, and another that is small.
    fn two_tables(&mut self) -> (&'static str, &'static str) {
        let first = self.random.one_of(NAMES);
        (first, NAMES[1 + self.random.below(NAMES.len() - 1)])
    }

    /// A query with an expression that fails without its guard.
    pub(super) fn guarded_query(&mut self) -> Tree {
        let ((table, other), number) = (self.two_tables(), self.random.below(7));
        let quotients = format!(
            "(SELECT k, 60 / ({SMALL} - {number}) AS q FROM {table} WHERE {SMALL} <> {number}) AS s"
        );
        let texts = format!(
            "(SELECT CASE WHEN {SMALL} = {number} THEN 'x' ELSE k::text END AS v FROM {table} OFFSET 0) AS s"
        );
        Tree::text(match self.random.below(6) {
            0 => format!("SELECT * FROM {quotients} WHERE q > 12"),
            1 => format!("SELECT s.* FROM {quotients} JOIN {other} AS o ON o.k = s.q"),
            2 => format!("SELECT max(q), min(q) FROM {quotients}"),
            3 => format!("SELECT v FROM {texts} WHERE v ~ '^[0-9]+$' AND v::int > {number}"),
            4 => format!(
                "SELECT v, (SELECT count(*) FROM {other} WHERE v ~ '^[0-9]+$' AND k = v::int) FROM {texts}"
            ),
            _ => format!("SELECT CASE WHEN v <> 'x' THEN v::int END FROM {texts}"),
        })
    }

    /// Queries of a barrier view, with a function that fails for the rows that the view hides.
    pub(super) fn hidden_rows(&mut self) -> Tree {
        let ((table, other), number) = (self.two_tables(), self.random.below(7));
        let hidden = format!("{SMALL} = {number}");
        let allowed = format!("(SELECT n FROM generate_series(0, 6) AS n WHERE n <> {number})");
        let rows = match self.random.below(3) {
            0 => format!("{table} WHERE NOT {hidden}"),
            1 => format!("{table} WHERE {SMALL} IN {allowed}"),
            _ => format!("{table} JOIN {allowed} AS a ON n = {SMALL}"),
        };
        let queries = [
            "SELECT k FROM barrier WHERE shown(k) > 2".to_owned(),
            "SELECT k FROM barrier ORDER BY shown(k) LIMIT 1".to_owned(),
            "SELECT min(shown(k)), max(shown(k)) FROM barrier".to_owned(),
            "SELECT shown(k), count(*) FROM barrier GROUP BY 1".to_owned(),
            format!("SELECT b.k FROM barrier AS b JOIN {other} AS o ON o.k = shown(b.k)"),
        ];
        let setup = [
            failing_for(&hidden),
            format!("CREATE VIEW barrier WITH (security_barrier) AS SELECT k FROM {rows}"),
        ];
        undone(setup.into_iter().chain(queries))
    }

    /// Statements whose calls record their rows, or depend on the calls for earlier rows.
    pub(super) fn recorded_calls(&mut self) -> Tree {
        let ((table, _), number) = (self.two_tables(), self.random.below(7));
        let few = format!("(SELECT k FROM {table} WHERE k < 200 OFFSET 0) AS s");
        let statement = match self.random.below(5) {
            0 => format!("SELECT seen(1) FROM {few} WHERE total() < {number}"),
            1 => format!("SELECT seen(1), total() FROM {few}"),
            2 => format!("SELECT seen(1) FROM {few} LIMIT {number}"),
            3 => format!("SELECT seen(k) FROM {few} WHERE {SMALL} = {number}"),
            _ => format!("SELECT CASE WHEN {SMALL} > {number} THEN seen(k) END FROM {few}"),
        };
        let setup = RECORDERS.into_iter().map(str::to_owned);
        undone(setup.chain([statement, "SELECT total()".to_owned()]))
    }
}
