//! Generates statements that are wrong on purpose: one from a fixed list, or a random query with one
//! expression replaced by an invalid one (the query stays valid if none to replace is found). A server
//! detects each mistake before it reads any row, so that the error does not depend on the plan.
//!
//! `a` and `b` are generated tables with an integer column `k`, `q1` is a generated alias, and no object is
//! named `nothing`.

use super::generator::Generator;
use super::tree::{Role, Tree};
use super::types::Type;

/// Expressions that no query accepts.
const EXPRESSIONS: [&str; 26] = [
    "nothing",
    "q1.nothing",
    "nothing.k",
    "nothing(1)",
    "lower(1, 2)",
    "('a'::text + 1)",
    "('a'::text = 1)",
    "(true + true)",
    "('2020-01-01'::date * 2)",
    "'x'::int4",
    "'2020-13-01'::date",
    "'{1'::int4[]",
    "'{'::jsonb",
    "'1'::nothing",
    "CASE WHEN 1 THEN 2 END",
    "CASE WHEN true THEN 1 ELSE 'a'::text END",
    "coalesce(1, 'a'::text)",
    "(SELECT 1, 2)",
    "(1 IN (SELECT 1, 2))",
    "((1, 2) = (1, 2, 3))",
    "(NOT 1)",
    "sum(count(*))",
    "max(rank() OVER ())",
    "rank()",
    "lower(DISTINCT 'a')",
    "ARRAY[1, 'a'::text]",
];

/// Queries that are refused as a whole.
const QUERIES: [&str; 22] = [
    "SELECT 1 UNION SELECT 1, 2",
    "SELECT 1 UNION SELECT 'a'::text",
    "SELECT k FROM a ORDER BY 7",
    "SELECT k FROM a GROUP BY 7",
    "SELECT k, count(*) FROM a",
    "SELECT k FROM a WHERE count(*) > 1",
    "SELECT k FROM a WHERE rank() OVER () > 1",
    "SELECT k FROM a, b",
    "SELECT 1 FROM a, a",
    "SELECT 1 FROM nothing",
    "SELECT 1 FROM a JOIN b USING (nothing)",
    "SELECT 1 FROM a JOIN b ON 1",
    "SELECT * FROM a WHERE k",
    "SELECT DISTINCT k FROM a ORDER BY k + 1",
    "SELECT * FROM (VALUES (1), (1, 2)) v",
    "SELECT k FROM a LIMIT -1",
    "SELECT k FROM a HAVING k > 1",
    "WITH w AS (SELECT 1), w AS (SELECT 2) SELECT 1",
    "INSERT INTO a (k) VALUES (1, 2)",
    "INSERT INTO a (k, k) VALUES (1, 2)",
    "INSERT INTO a (nothing) VALUES (1)",
    "UPDATE a SET nothing = 1",
];

impl Generator<'_> {
    /// One of [`QUERIES`], or a generated query with one expression replaced by one of [`EXPRESSIONS`]. That
    /// query stays valid if no expression to replace is found.
    pub(super) fn mistake(&mut self) -> Tree {
        if self.random.chance(40) {
            return Tree::text(self.random.one_of(QUERIES));
        }
        let mut tree = self.whole_query();
        let mut index = self.random.below(tree.size());
        // Replace the first int4, text or boolean expression at or after a random node.
        while index < tree.size() {
            if let Some(node) = tree.at_mut(index)
                && matches!(node.role, Role::Value(Type::Int4 | Type::Text | Type::Bool))
            {
                *node = Tree::text(self.random.one_of(EXPRESSIONS));
                break;
            }
            index += 1;
        }
        tree
    }
}
