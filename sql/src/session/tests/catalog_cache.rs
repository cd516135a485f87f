//! A catalog snapshot that is updated from the list of recent changes equals one that is read whole.

use std::sync::Arc;

use pontoon_catalog::Catalogs;
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::Engine;
use pontoon_kv::TxnOptions;

use super::{connect, engine};

async fn load(catalogs: &Catalogs, engine: &Engine) -> Arc<CatalogSnapshot> {
    let txn = engine.db.begin(TxnOptions::default()).await.unwrap();
    catalogs.of(POSTGRES_DATABASE).load(&txn).await.unwrap()
}

fn contents(snapshot: &CatalogSnapshot) -> String {
    let relations = (
        Vec::from_iter(snapshot.tables.iter()),
        Vec::from_iter(snapshot.sequences.iter()),
    );
    let names = (
        Vec::from_iter(snapshot.names.iter()),
        (
            Vec::from_iter(snapshot.owning_tables.iter()),
            Vec::from_iter(snapshot.constraint_names.keys()),
            Vec::from_iter(snapshot.users.keys()),
        ),
    );
    let others = (
        Vec::from_iter(snapshot.schemas.keys()),
        Vec::from_iter(snapshot.types.keys()),
    );
    format!("{} {relations:?} {names:?} {others:?}", snapshot.version)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_that_lags_by_any_number_of_changes_catches_up() {
    let engine = engine().await;
    let mut c = connect(&engine);
    let many = String::from_iter((0..70).map(|n| format!("CREATE TABLE many_{n} ();")));
    let statements = [
        "CREATE TABLE a (id serial PRIMARY KEY)",
        "CREATE TABLE b (a int REFERENCES a UNIQUE)",
        "ALTER TABLE a RENAME TO x; ALTER TABLE b RENAME TO a; ALTER TABLE x RENAME TO b",
        "BEGIN; CREATE TABLE c (); SAVEPOINT s; CREATE SCHEMA gone; ROLLBACK TO s; CREATE VIEW v AS TABLE a; COMMIT",
        "CREATE TABLE d (); CREATE TYPE e AS ENUM (); CREATE TABLE f ()",
        "BEGIN; DROP TABLE c; ROLLBACK",
        "CREATE SCHEMA s CREATE TABLE t ()",
        "CREATE TEMP TABLE own (); DROP TABLE d",
        &many,
        "DROP TABLE b CASCADE",
        "CREATE INDEX ON a (a)",
    ];
    let caches = [1, 2, 3, 5].map(|period| (period, Catalogs::default()));
    for (n, statement) in statements.iter().enumerate() {
        c.try_sql(statement, "").await.unwrap();
        let expected = contents(&*load(&Catalogs::default(), &engine).await);
        for (period, cache) in caches.iter().filter(|(period, _)| n % period == 0) {
            assert_eq!(
                contents(&*load(cache, &engine).await),
                expected,
                "{period}: {statement}"
            );
        }
    }
    // The descriptors of other tables are not read again.
    let before = load(&caches[0].1, &engine).await;
    c.try_sql("CREATE TABLE last ()", "").await.unwrap();
    let after = load(&caches[0].1, &engine).await;
    assert!(
        before
            .tables
            .iter()
            .all(|(oid, table)| Arc::ptr_eq(table, after.tables.get(oid).unwrap()))
    );
}
