//! Generates top-level statements: a query, or a prepared statement with its executions.

use super::from::scope;
use super::generator::{DEPTHS, Generator};
use super::query::Shape;
use super::statement::{Prepared, Statement};
use super::table::NAMES;
use super::tree::{Role, Tree};
use super::types::Type;

impl Generator<'_> {
    /// A top-level query, sometimes ordered by all columns so that the row order is compared too.
    pub(super) fn whole_query(&mut self) -> Tree {
        let shape = Shape {
            is_canonical: self.random.chance(40),
            ..Shape::default()
        };
        let depth = self.random.one_of(DEPTHS);
        let query = self.query(&shape, depth);
        match shape.is_canonical && !query.tree.is_ordered() {
            true => self.limited(query).tree,
            false => query.tree,
        }
    }

    /// Counts the distinct results of a volatile subquery, which must run once for each row. The subquery is
    /// correlated, since PostgreSQL runs an uncorrelated one only once.
    pub(super) fn volatile_count(&mut self) -> Tree {
        let table = self.random.one_of(NAMES);
        let call = self.random.one_of(["random()", "gen_random_uuid()"]);
        let condition = self
            .random
            .one_of(["q.k > 2", "q.k IS NOT NULL", "q.k % 2 = 0"]);
        Tree::text(format!(
            "SELECT count(r), count(DISTINCT r) \
             FROM (SELECT (SELECT {call} WHERE {condition}) AS r FROM {table} AS q) AS x"
        ))
    }

    /// Groups by the numbers of output columns, and orders by their numbers and names.
    pub(super) fn group_by_ordinals(&mut self) -> Tree {
        let from = self.from(1);
        self.scopes.push(scope(&from.fields));
        let [first, second, count] = self.with_outer_rows(from.rows, |generator| {
            [
                generator.value(Type::Int4, 1).tree,
                generator.value(Type::Text, 1).tree,
                generator.aggregate_of(Type::Int8, 1).tree,
            ]
        });
        self.scopes.pop();
        let group = self
            .random
            .one_of(["1, 2", "(1), 2", "(1), (2)", "2, (g1)"]);
        let order = self.random.one_of([
            "g1, g2, g3",
            "(g1) DESC, g2, (3)",
            "(2), (1), g3 DESC",
            "g2 DESC, (g1), 3",
        ]);
        let form =
            format!("SELECT {{}} AS g1, {{}} AS g2, {{}} AS g3 FROM {{}} GROUP BY {group}{{}}");
        let order = Tree {
            role: Role::Ordered,
            parts: Tree::text(format!(" ORDER BY {order}")).parts,
        };
        Tree::form(
            Role::Query,
            &form,
            vec![first, second, count, from.tree, order],
        )
    }

    /// A query with parameters, called up to three times with different values.
    pub(super) fn prepared(&mut self) -> Statement {
        self.parameters = Some(Vec::new());
        let tree = self.whole_query();
        let types = self.parameters.take().unwrap_or_default();
        let calls = (0..1 + self.random.below(3))
            .map(|_| types.iter().map(|&ty| self.argument(ty)).collect());
        let prepared = Prepared {
            calls: calls.collect(),
            types,
            sends_binary: self.random.chance(50),
            returns_binary: self.random.chance(60),
        };
        Statement {
            tree,
            prepared: Some(prepared),
        }
    }

    fn argument(&mut self, ty: Type) -> Option<&'static str> {
        match self.random.chance(8) {
            true => None,
            false => self.random.pick(ty.values()).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::random::Random;
    use super::super::table::Table;
    use super::*;

    fn tables(seed: u64) -> Vec<Table> {
        let mut random = Random::new(seed);
        NAMES
            .iter()
            .map(|name| Table::new(name, false, &mut random))
            .collect()
    }

    #[test]
    fn the_same_seed_generates_the_same_statements() {
        let written = |seed| {
            let tables = tables(seed);
            let mut generator = Generator::new(&tables, seed);
            [generator.whole_query(), generator.script()].map(|tree| tree.sql())
        };
        assert_eq!(written(7), written(7));
        assert_ne!(written(7), written(8));
    }

    #[test]
    fn a_prepared_statement_has_a_value_for_each_parameter() {
        let tables = tables(3);
        for seed in 0..50 {
            let statement = Generator::new(&tables, seed).prepared();
            let prepared = statement.prepared.unwrap();
            let sql = statement.tree.sql();
            assert!(!sql.contains(&format!("${}", prepared.types.len() + 1)));
            for call in &prepared.calls {
                assert_eq!(call.len(), prepared.types.len());
            }
        }
    }
}
