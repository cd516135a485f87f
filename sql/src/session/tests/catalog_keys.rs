//! For a condition such as `pg_class.oid = 5`, a catalog table computes only the rows of the matching objects; a
//! column that allows this is a *key column*. Checks that this finds as many rows as a full scan.

use pontoon_catalog::virtual_tables::VirtualRowSource;
use pontoon_pg_catalog::TABLES;

use super::{connect, engine};

const SCHEMA: &str = "CREATE SCHEMA s; CREATE TYPE mood AS ENUM ('a'); CREATE TYPE s.pair AS (a int, b mood); \
    CREATE DOMAIN d int CHECK (VALUE > 0); \
    CREATE TABLE t (id serial PRIMARY KEY, m mood UNIQUE, n d DEFAULT 1 CHECK (n < 9)); \
    CREATE TABLE s.t (id int REFERENCES t, p s.pair) PARTITION BY LIST (id); CREATE INDEX ON s.t (id); \
    CREATE TABLE part PARTITION OF s.t DEFAULT; CREATE TABLE child () INHERITS (t); \
    CREATE VIEW v AS TABLE t; CREATE MATERIALIZED VIEW mv AS TABLE t; CREATE SEQUENCE q; \
    COMMENT ON COLUMN t.n IS 'c'; COMMENT ON INDEX t_pkey IS 'c'; COMMENT ON TYPE mood IS 'c'; \
    COMMENT ON CONSTRAINT t_n_check ON t IS 'c'; CREATE TEMP TABLE tmp (id serial UNIQUE); \
    CREATE TRIGGER same BEFORE UPDATE ON s.t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger(); \
    CREATE POLICY p ON t USING (n > 0); INSERT INTO t DEFAULT VALUES; ANALYZE t; \
    SELECT lo_from_bytea(7, 'a'), lo_from_bytea(8, 'b')";

/// Of a column's values, this many at each end are tried: some built-in objects, and all of the user's OIDs.
const TRIED: usize = 40;

#[tokio::test(flavor = "multi_thread")]
async fn a_key_finds_the_rows_that_a_filter_finds() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.try_sql(SCHEMA, "").await.unwrap();
    for table in TABLES.iter() {
        let VirtualRowSource::Listed(_, keys) = table.rows else {
            continue;
        };
        let name = format!("{}.{}", table.schema, table.name);
        for (key, _) in keys {
            let counts = format!(
                "SELECT {key}, count(*) FROM {name} WHERE {key} IS NOT NULL GROUP BY 1 ORDER BY 1"
            );
            let mut counts = c.try_sql(&counts, "").await.unwrap();
            counts.pop();
            assert!(!counts.is_empty(), "{name} has no rows");
            if counts
                .first()
                .is_some_and(|row| row.starts_with(char::is_numeric))
                && counts.len() > 2 * TRIED
            {
                counts.drain(TRIED..counts.len() - TRIED);
            }
            for (value, count) in counts.iter().filter_map(|row| row.split_once('|')) {
                let query = format!("SELECT count(*) FROM {name} WHERE {key} = '{value}'");
                c.check(&query, &format!("{count}\nSELECT 1")).await;
            }
        }
    }
}
