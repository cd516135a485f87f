//! Catalogs that are printed as SQL, and loaded again in another cluster or database.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, TableDesc};
use pontoon_engine::Engine;
use pontoon_script::{
    SchemaScript, SequencePositions, TableChoice, TableScript, database_script, globals_script,
    table_script,
};
use pontoon_types::Oid;

use super::{Client, connect, connect_to, engine, error_line};

const ROLES: &str = "CREATE ROLE ann; CREATE ROLE \"Bob\"";

/// Runs each statement of `sql` as psql does.
async fn load(client: &mut Client, sql: &str) {
    for parsed in pontoon_parse::split(sql).unwrap() {
        if let Err(error) = client.try_sql(&parsed.text, "").await {
            panic!("{}\n{}", parsed.text, error_line(&error));
        }
    }
    client.0.take_messages();
}

/// A new cluster in which `sql` has run.
async fn cluster(sql: &str) -> (Arc<Engine>, Client) {
    let engine = engine().await;
    let mut client = connect(&engine);
    load(&mut client, sql).await;
    (engine, client)
}

async fn snapshot(engine: &Engine, database: &str) -> Arc<CatalogSnapshot> {
    let txn = engine.begin_reading().await.unwrap();
    let databases = engine.catalogs.shared(&txn).await.unwrap().databases;
    let cache = engine.catalogs.of(databases.named(database).unwrap().oid);
    cache.load(&txn).await.unwrap()
}

fn oid(catalog: &CatalogSnapshot, name: &str) -> Oid {
    let mut names = catalog.names.iter();
    *names.find(|((_, own), _)| own == name).unwrap().1
}

async fn script_of(
    engine: &Arc<Engine>,
    catalog: &Arc<CatalogSnapshot>,
    tables: Option<&[Oid]>,
) -> SchemaScript {
    database_script(engine, catalog, &SequencePositions::new(), tables)
        .await
        .unwrap()
}

/// Asserts that statements begin with each of `expected`, in this order.
fn assert_in_order(statements: &[String], expected: &[&str]) {
    let mut rest = statements.iter();
    for start in expected {
        assert!(
            rest.any(|own| own.starts_with(start)),
            "{start}\n{statements:#?}"
        );
    }
}

/// Restores tables of `source`, each with its new name or "", into the database `postgres` of `engine`. Every
/// sequence is at 41, and `rows` runs in place of COPY.
async fn restore(
    engine: &Arc<Engine>,
    source: &Arc<CatalogSnapshot>,
    tables: &[(&str, &str)],
    rows: &str,
) -> Result<TableScript, SqlError> {
    let choice = |(name, new): &(&str, &str)| TableChoice {
        oid: oid(source, name),
        new_name: new
            .split_once('.')
            .map(|(schema, name)| (schema.to_owned(), name.to_owned())),
    };
    let chosen = Vec::from_iter(tables.iter().map(choice));
    let positions =
        SequencePositions::from_iter(source.sequences.keys().map(|own| (*own, (41, true))));
    let target = snapshot(engine, "postgres").await;
    let restored = table_script(engine, source, &positions, &chosen, &target).await?;
    let SchemaScript {
        before_rows,
        after_rows,
    } = &restored.script;
    let sql = format!(
        "BEGIN; SET search_path = ''; SET check_function_bodies = off; {}; {rows}; {}; COMMIT",
        before_rows.join(";"),
        after_rows.join(";")
    );
    load(&mut connect(engine), &sql).await;
    Ok(restored)
}

fn names(restored: &TableScript) -> Vec<&str> {
    restored.names.iter().map(|(_, name)| &**name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_with_every_kind_of_object_prints_the_same_after_its_script() {
    let (first, mut client) =
        cluster(&format!("{ROLES}; {}", include_str!("script_objects.sql"))).await;
    load(&mut client, "ALTER TABLE rooms SET (replicas = 1)").await;
    let source = snapshot(&first, "postgres").await;
    // A node that has neither the objects nor the roles prints it.
    let second = engine().await;
    let script = script_of(&second, &source, None).await;
    load(
        &mut connect(&second),
        &format!("{ROLES}; CREATE DATABASE copy"),
    )
    .await;
    load(&mut connect_to(&second, "copy"), &script.text()).await;
    let again = script_of(&second, &snapshot(&second, "copy").await, None).await;
    assert_eq!(again, script);
    // The beginnings of statements before and after the rows.
    let expected = include_str!("script_expected.txt")
        .split_once("\n\n")
        .unwrap();
    assert_in_order(&script.before_rows, &Vec::from_iter(expected.0.lines()));
    assert_in_order(&script.after_rows, &Vec::from_iter(expected.1.lines()));
    assert!(
        !script
            .text()
            .contains("REFRESH MATERIALIZED VIEW public.unfilled")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_and_databases_print_the_same_after_their_script() {
    let (first, _) = cluster(
        "CREATE ROLE \"Bob\" LOGIN NOINHERIT CONNECTION LIMIT 3 PASSWORD 'an example' VALID UNTIL '2040-01-01';
         CREATE ROLE ann CREATEDB; COMMENT ON ROLE ann IS 'owner'; ALTER ROLE postgres CONNECTION LIMIT 9;
         GRANT ann, pg_monitor TO \"Bob\" WITH ADMIN OPTION;
         CREATE DATABASE shop OWNER ann TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' CONNECTION LIMIT 5;
         REVOKE TEMPORARY ON DATABASE shop FROM PUBLIC; GRANT CREATE ON DATABASE template1 TO ann;
         ALTER DATABASE shop SET search_path = \"A b\", public; ALTER ROLE ann SET timezone = 'Asia/Tokyo';
         ALTER ROLE ann IN DATABASE shop SET app.mode = 'it''s'; ALTER SYSTEM SET lock_timeout = '9s';
         ALTER SYSTEM SET pontoon.host_rules = 'host all all all trust'",
    )
    .await;
    let (source, (second, mut client)) = (snapshot(&first, "postgres").await, cluster("").await);
    let script = globals_script(&second, &source).await.unwrap();
    load(&mut client, &script).await;
    let copy = snapshot(&second, "postgres").await;
    assert_eq!(globals_script(&second, &copy).await.unwrap(), script);
    let [old, new] = [&source, &copy].map(|own| own.roles.named("Bob").unwrap());
    assert_eq!(
        (&old.password, old.valid_until),
        (&new.password, new.valid_until)
    );
    let expected = [
        "CREATE ROLE \"Bob\" WITH NOSUPERUSER NOINHERIT NOCREATEROLE NOCREATEDB LOGIN NOREPLICATION NOBYPASSRLS \
         CONNECTION LIMIT 3 PASSWORD 'SCRAM-SHA-256$",
        "COMMENT ON ROLE ann IS 'owner'",
        "ALTER ROLE postgres WITH SUPERUSER",
        "GRANT pg_monitor TO \"Bob\" WITH ADMIN OPTION GRANTED BY postgres",
        "CREATE DATABASE shop WITH TEMPLATE = template0 ENCODING = 'UTF8' LC_COLLATE = 'C.UTF-8' \
         LC_CTYPE = 'C.UTF-8' LOCALE_PROVIDER = icu ICU_LOCALE = 'de'",
        "ALTER DATABASE shop OWNER TO ann",
        "ALTER DATABASE shop WITH IS_TEMPLATE = false ALLOW_CONNECTIONS = true CONNECTION LIMIT = 5",
        "GRANT CONNECT ON DATABASE shop TO PUBLIC",
        "ALTER DATABASE shop SET search_path TO 'A b', 'public'",
        "GRANT CREATE ON DATABASE template1 TO ann",
        "ALTER ROLE ann SET \"TimeZone\" TO 'Asia/Tokyo'",
        "ALTER ROLE ann IN DATABASE shop SET app.mode TO 'it''s'",
        "ALTER SYSTEM SET lock_timeout TO '9s'",
        "ALTER SYSTEM SET pontoon.host_rules TO 'host all all all trust'",
    ];
    assert_in_order(
        &Vec::from_iter(script.lines().map(str::to_owned)),
        &expected,
    );
}

const SHOP: &str = "
    CREATE ROLE clerk LOGIN; CREATE SCHEMA shop; CREATE EXTENSION citext; CREATE SEQUENCE tickets;
    CREATE TYPE stage AS ENUM ('new'); CREATE TYPE unused AS ENUM ();
    CREATE FUNCTION loud(text) RETURNS text LANGUAGE sql AS 'SELECT upper($1)';
    CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.note := public.loud(NEW.note); RETURN NEW; END';
    CREATE TABLE shop.customers (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mail citext);
    CREATE TABLE shop.orders (id serial PRIMARY KEY, customer int REFERENCES shop.customers,
        s stage, ticket int DEFAULT nextval('tickets'), note citext) PARTITION BY RANGE (id);
    CREATE TABLE shop.orders_low PARTITION OF shop.orders FOR VALUES FROM (0) TO (10);
    CREATE TABLE shop.rest PARTITION OF shop.orders DEFAULT;
    CREATE INDEX by_stage ON shop.orders (s);
    CREATE TRIGGER shout BEFORE INSERT ON shop.orders FOR EACH ROW EXECUTE FUNCTION shout();
    CREATE POLICY own ON shop.orders TO clerk USING (orders.customer = 1);
    GRANT SELECT ON shop.orders TO clerk;
    CREATE TABLE notes (customer int); CREATE TABLE memos (body text) INHERITS (notes);
    CREATE POLICY known ON notes USING (customer IN (SELECT id FROM shop.customers));
    CREATE VIEW open_orders AS SELECT * FROM shop.orders";

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_restored_beside_itself_under_another_name() {
    let (engine, mut client) = cluster(SHOP).await;
    let source = snapshot(&engine, "postgres").await;
    for (table, expected) in [
        (
            "orders",
            "42P07 relation \"shop.orders\" already exists / Restore the table under another name.",
        ),
        ("open_orders", "42809 \"open_orders\" is not a table"),
    ] {
        let error = restore(&engine, &source, &[(table, "")], "")
            .await
            .unwrap_err();
        assert_eq!(error_line(&error), expected);
    }
    load(
        &mut client,
        "ALTER DEFAULT PRIVILEGES GRANT DELETE ON TABLES TO clerk",
    )
    .await;
    let orphan = "INSERT INTO shop.old_low VALUES (1, 9, 'new', 1, 'quiet')";
    let restored = restore(&engine, &source, &[("orders", "shop.old")], orphan)
        .await
        .unwrap();
    assert_eq!(names(&restored), ["shop.old_low", "shop.rest_1"]);
    assert_eq!(
        restored.notices,
        [
            "relation \"shop.by_stage\" is restored as \"by_stage_1\" because its name is taken",
            "relation \"shop.rest\" is restored as \"rest_1\" because its name is taken",
            "foreign key constraint \"orders_customer_fkey\" of table \"old\" is restored as NOT VALID, and only \
             on the partitions",
        ]
    );
    // The new table has its own sequence, shares the other, and gets no default privileges.
    let sql = "INSERT INTO shop.old (note) VALUES ('a') RETURNING id, ticket, note;
        SELECT nextval('shop.orders_id_seq'), has_table_privilege('clerk', 'shop.old', 'SELECT'),
            has_table_privilege('clerk', 'shop.old', 'DELETE'), (SELECT note FROM shop.old_low)";
    client
        .check(sql, "42|1|A\nINSERT 0 1\n1|t|f|quiet\nSELECT 1")
        .await;
    let refused = client
        .sql("INSERT INTO shop.old (customer) VALUES (9)")
        .await;
    assert!(refused.starts_with("23503"), "{refused}");

    // Tables that are restored together refer to each other.
    let both = [("orders", "past.orders"), ("customers", "past.people")];
    let restored = restore(&engine, &source, &both, "").await.unwrap();
    assert_eq!(
        names(&restored),
        ["past.people", "past.orders_low", "past.rest"]
    );
    assert_eq!(
        restored.notices,
        ["schema \"past\" does not exist and is created"]
    );
    let sql =
        "SELECT confrelid::regclass, convalidated, nextval('past.people_id_seq') FROM pg_constraint
        WHERE conrelid = 'past.orders'::regclass AND contype = 'f'";
    client.check(sql, "past.people|t|42\nSELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unrelated_database_gets_what_the_tables_need() {
    let source = snapshot(&cluster(SHOP).await.0, "postgres").await;
    let (engine, mut client) =
        cluster("CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext").await;
    let error = restore(&engine, &source, &[("notes", "")], "")
        .await
        .unwrap_err();
    assert!(error_line(&error).starts_with("42P01 table \"shop.customers\" does not exist"));
    let restored = restore(&engine, &source, &[("rest", ""), ("memos", "")], "")
        .await
        .unwrap();
    let mut notices = restored.notices;
    notices.sort();
    let created = |what| format!("{what} does not exist and is created");
    assert_eq!(
        notices,
        [
            "foreign key constraint \"orders_customer_fkey\" of table \"rest\" is not restored because its \
             referenced key does not exist",
            &created("function public.loud(text)"),
            &created("function public.shout()"),
            &created("schema \"shop\""),
            &created("sequence \"public.tickets\""),
            &created("sequence \"shop.orders_id_seq\""),
            "table \"memos\" is restored without its parent \"notes\"",
            "table \"rest\" is restored without its parent \"orders\"",
            &created("type \"public.stage\""),
        ]
    );
    let sql =
        "INSERT INTO shop.rest (id, note) VALUES (1, 'a') RETURNING ticket, note, pg_typeof(note);
        INSERT INTO memos VALUES (1, 'b')";
    client
        .check(sql, "42|A|ext.citext\nINSERT 0 1\nINSERT 0 1")
        .await;
    let restored = restore(&engine, &source, &[("orders", "")], "")
        .await
        .unwrap();
    let without_login = "role \"clerk\" is created with NOLOGIN".to_owned();
    assert!(restored.notices.contains(&without_login));
    client
        .check(
            "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'clerk'",
            "f\nSELECT 1",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_of_some_tables_has_what_they_need_and_no_unfinished_index() {
    let casts = "CREATE CAST (date AS int) WITH INOUT; CREATE CAST (time AS int) WITH INOUT;
        ALTER TABLE notes ADD COLUMN day date CHECK (day::int > 0); CREATE INDEX unfinished ON notes (day)";
    let (first, _) = cluster(&format!("{SHOP}; {casts}")).await;
    let mut source = snapshot(&first, "postgres").await;
    let tables = [oid(&source, "notes"), oid(&source, "orders")];
    let mut notes = TableDesc::clone(source.tables.get(&tables[0]).unwrap());
    notes.replace_index(IndexDesc {
        is_building: true,
        ..IndexDesc::clone(&notes.indexes[0])
    });
    Arc::make_mut(&mut source).add_table(Arc::new(notes));
    let script = script_of(&first, &source, Some(&tables)).await.text();
    for absent in [
        "unused",
        "unfinished",
        "memos",
        "open_orders",
        "FOREIGN KEY",
        "CAST (time",
    ] {
        assert!(!script.contains(absent), "{absent}\n{script}");
    }
    let (_second, mut client) = cluster(&format!("CREATE ROLE clerk; {script}")).await;
    let sql = "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_tables
        WHERE schemaname IN ('public', 'shop')";
    client
        .check(sql, "customers notes orders orders_low rest\nSELECT 1")
        .await;
}
