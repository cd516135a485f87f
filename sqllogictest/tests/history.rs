//! Reads of the past and UNDROP TABLE under the rights and the types of the present. PostgreSQL has neither.

#![cfg(test)]

use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::Client;

const DENIED: &str = "42501";
const CHANGED: &str = "55000";

/// A superuser and the role `ann` on a new node.
struct Sessions {
    admin: Client,
    ann: Client,
    /// The time and the exported snapshot just after the setup.
    past: (String, String),
    _server: Server,
}

/// The values of the last result with rows, or the SQLSTATE.
fn answer(client: &mut Client, sql: &str) -> String {
    match client.query_all(sql) {
        Ok(outcomes) => {
            let last = outcomes
                .into_iter()
                .rfind(|own| own.columns.is_some())
                .unwrap_or_default();
            Vec::from_iter(last.rows.into_iter().flatten().flatten()).join(" ")
        }
        Err(error) => {
            client.query_all("ROLLBACK").unwrap();
            error.code().unwrap().to_owned()
        }
    }
}

impl Sessions {
    fn after(setup: &str) -> Self {
        let server = Server::start(Engine::Pontoon).unwrap();
        let [mut admin, mut ann] = [(); 2].map(|()| server.session().unwrap());
        let setup = format!(
            "CREATE ROLE ann; GRANT ALL ON SCHEMA public TO PUBLIC; CREATE TABLE ready (); {setup}"
        );
        admin.query_all(&setup).unwrap();
        ann.query_all("SET ROLE ann").unwrap();
        // The commit timestamps of a new node are ahead of the clock.
        let deadline = Instant::now() + Duration::from_secs(60);
        let time = loop {
            let now = answer(&mut admin, "SELECT now()");
            if admin
                .query(&format!("SELECT * FROM ready AS OF SYSTEM TIME '{now}'"))
                .is_ok()
            {
                break now;
            }
            assert!(Instant::now() < deadline, "the setup stays in the future");
        };
        let past = (
            time,
            answer(&mut admin, "BEGIN; SELECT pg_export_snapshot(); COMMIT"),
        );
        Self {
            admin,
            ann,
            past,
            _server: server,
        }
    }

    fn change(&mut self, sql: &str) {
        self.admin.query_all(sql).unwrap();
    }

    /// Runs a script as the superuser; `@` stands for the past time.
    #[track_caller]
    fn admin_gets(&mut self, sql: &str, expected: &str) {
        let sql = sql.replace('@', &format!("'{}'", self.past.0));
        assert_eq!(answer(&mut self.admin, &sql), expected, "{sql}");
    }

    #[track_caller]
    fn ann_gets(&mut self, sql: &str, expected: &str) {
        let sql = sql.replace('@', &format!("'{}'", self.past.0));
        assert_eq!(answer(&mut self.ann, &sql), expected, "{sql}");
    }

    /// Runs a query as `ann` by each route to the past.
    #[track_caller]
    fn past_gives(&mut self, query: &str, expected: &str) {
        self.ann_gets("DROP TABLE IF EXISTS copy", "");
        for route in [
            format!("{query} AS OF SYSTEM TIME @"),
            format!("BEGIN AS OF SYSTEM TIME @; DECLARE c CURSOR FOR {query}; FETCH ALL c; COMMIT"),
            format!("BEGIN AS OF SYSTEM TIME @; COPY ({query}) TO STDOUT; {query}; COMMIT"),
            format!(
                "BEGIN; SET TRANSACTION SNAPSHOT '{}'; {query}; COMMIT",
                self.past.1
            ),
            format!("CREATE TEMPORARY TABLE copy AS {query} AS OF SYSTEM TIME @; TABLE copy"),
        ] {
            self.ann_gets(&route, expected);
        }
    }
}

/// Conditions of policies, and what `ann` reads of their past after leaving `members`.
const POLICIES: [(&str, &str); 5] = [
    (
        "EXISTS (SELECT FROM members WHERE name = current_user)",
        DENIED,
    ),
    ("is_member()", DENIED),
    ("is_member_by_definer()", DENIED),
    ("current_user = 'ann'", "1"),
    ("is_open()", "1"),
];

/// The same for the definitions of views.
const VIEWS: [(&str, &str); 10] = [
    (
        "WITH (security_barrier) AS SELECT id FROM doc WHERE EXISTS (TABLE members)",
        DENIED,
    ),
    (
        "AS SELECT id FROM doc JOIN members ON name = current_user",
        DENIED,
    ),
    ("AS SELECT id FROM doc WHERE is_member_by_definer()", DENIED),
    ("AS SELECT id FROM v0", DENIED),
    (
        "WITH (security_barrier) AS SELECT id FROM doc WHERE current_user = 'ann'",
        "1",
    ),
    ("AS SELECT id FROM doc JOIN doc other USING (id)", "1"),
    ("AS SELECT id FROM doc WHERE is_open()", "1"),
    (
        "WITH (security_barrier) AS WITH d AS (TABLE doc) SELECT a.id FROM d a, d b",
        DENIED,
    ),
    (
        "AS SELECT id FROM doc JOIN (SELECT id AS \"user\" FROM doc) other ON id = \"user\"",
        "1",
    ),
    (
        "AS SELECT id FROM doc, members, pg_has_role('ann', 'MEMBER')",
        DENIED,
    ),
];

#[test]
fn withdrawn_access_does_not_return_in_the_past() {
    let mut setup = "CREATE TABLE members AS SELECT 'ann' AS name; CREATE TABLE doc AS SELECT 1 AS id;
        CREATE FUNCTION is_member() RETURNS bool LANGUAGE sql AS 'SELECT current_user IN (TABLE members)';
        CREATE FUNCTION is_member_by_definer() RETURNS bool SECURITY DEFINER LANGUAGE plpgsql
            AS $$ BEGIN RETURN EXISTS (SELECT FROM members WHERE name = 'ann'); END $$;
        CREATE FUNCTION switch() RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE FUNCTION is_open() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN switch(); END';
        CREATE FUNCTION own_docs() RETURNS SETOF int SECURITY DEFINER LANGUAGE sql
            AS 'SELECT id FROM doc WHERE is_member_by_definer()';
        CREATE FUNCTION doc_count() RETURNS bigint SECURITY DEFINER LANGUAGE sql AS 'SELECT count(*) FROM doc';"
        .to_owned();
    let mut reads = vec![
        ("own_docs()".to_owned(), DENIED),
        ("doc_count()".to_owned(), "1"),
    ];
    for (n, (condition, expected)) in POLICIES.into_iter().enumerate() {
        setup += &format!(
            "CREATE TABLE p{n} AS TABLE doc; ALTER TABLE p{n} ENABLE ROW LEVEL SECURITY;
             CREATE POLICY p ON p{n} USING ({condition});"
        );
        reads.push((format!("p{n}"), expected));
    }
    for (n, (definition, expected)) in VIEWS.into_iter().enumerate() {
        setup += &format!("CREATE VIEW v{n} {definition};");
        reads.push((format!("v{n}"), expected));
    }
    setup += "GRANT ALL ON ALL TABLES IN SCHEMA public TO ann; REVOKE ALL ON doc FROM ann";
    let mut s = Sessions::after(&setup);
    s.ann_gets("PREPARE early AS TABLE p0; EXECUTE early", "1");
    s.change("DELETE FROM members");
    s.ann_gets("BEGIN AS OF SYSTEM TIME @; EXECUTE early", DENIED);
    let write = format!(
        "BEGIN; SET TRANSACTION SNAPSHOT '{}'; DELETE FROM v0 RETURNING id",
        s.past.1
    );
    s.ann_gets(&write, DENIED);
    for (source, expected) in reads {
        s.past_gives(&format!("SELECT * FROM {source}"), expected);
    }
    s.change("CREATE OR REPLACE FUNCTION switch() RETURNS bool LANGUAGE sql AS 'SELECT false'");
    s.past_gives("SELECT * FROM p4", DENIED);
    s.past_gives("SELECT * FROM v6", DENIED);
    s.change("GRANT SELECT ON doc TO ann");
    s.past_gives("SELECT * FROM v0", "1");
}

#[test]
fn the_past_hides_what_was_dropped_moved_or_detached() {
    let mut s = Sessions::after(
        "CREATE TABLE person AS SELECT 1 AS id, 'secret' AS ssn; CREATE TABLE own AS TABLE person;
         ALTER TABLE own OWNER TO ann; CREATE TABLE moved AS SELECT 1; CREATE SCHEMA closed;
         CREATE TABLE whole (k int) PARTITION BY LIST (k); CREATE TABLE part PARTITION OF whole DEFAULT;
         INSERT INTO whole VALUES (1); CREATE TABLE revoked (); GRANT SELECT ON moved, whole, revoked TO ann;
         CREATE VIEW exported AS SELECT to_jsonb(person) FROM person; GRANT SELECT ON exported TO ann;
         CREATE FUNCTION gone() RETURNS int LANGUAGE sql AS 'SELECT 1';
         CREATE FUNCTION moment() RETURNS timestamptz SECURITY DEFINER LANGUAGE sql AS 'SELECT now()'",
    );
    s.change(
        "ALTER TABLE person DROP ssn; GRANT SELECT ON person TO ann; DELETE FROM person; ALTER TABLE own DROP ssn;
         ALTER TABLE moved SET SCHEMA closed; ALTER TABLE whole DETACH PARTITION part; DROP FUNCTION gone;
         REVOKE ALL ON revoked FROM ann; REVOKE ALL ON FUNCTION moment FROM PUBLIC",
    );
    for query in [
        "ssn FROM person",
        "* FROM person",
        "to_jsonb(p) FROM person p",
        "* FROM exported",
        "* FROM moved",
        "* FROM whole",
        "* FROM gone()",
    ] {
        s.past_gives(&format!("SELECT {query}"), DENIED);
    }
    s.ann_gets(
        "BEGIN AS OF SYSTEM TIME @; SELECT 1; COPY person TO STDOUT",
        DENIED,
    );
    s.past_gives("SELECT id FROM person", "1");
    s.past_gives("SELECT ssn FROM own", "secret");
    s.past_gives(
        "SELECT has_table_privilege('revoked', 'SELECT') FROM own",
        "f",
    );
    s.ann_gets("SELECT old FROM pontoon_diff('person', @)", r#"{"id": 1}"#);
    s.admin_gets(
        "SELECT old ->> 'ssn' FROM pontoon_diff('person', @)",
        "secret",
    );
    s.ann_gets("SELECT id FROM own AS OF SYSTEM TIME moment()", DENIED);
    s.change("GRANT SELECT ON part TO ann");
    s.past_gives("SELECT * FROM whole", "1");
}

#[test]
fn undrop_restores_no_object_or_privilege_of_another_role() {
    let mut s = Sessions::after(
        "CREATE FUNCTION mighty() RETURNS bool SECURITY DEFINER LANGUAGE sql AS 'SELECT true';
         CREATE TABLE revoked AS SELECT 1; CREATE TABLE narrowed AS SELECT 1 AS id, 2 AS ssn;
         CREATE TABLE parent (id int PRIMARY KEY); GRANT ALL ON revoked, narrowed, parent TO ann; SET LOCAL ROLE ann;
         CREATE FUNCTION own() RETURNS bool LANGUAGE sql AS 'SELECT true'; CREATE TABLE members (name text);
         CREATE TABLE a (); CREATE POLICY p ON a USING (mighty());
         CREATE TABLE b (id int REFERENCES parent); CREATE POLICY p ON b USING (own());
         CREATE TABLE c (); CREATE POLICY p ON c USING (current_user IN (SELECT name FROM members))",
    );
    s.change(
        "DROP TABLE a, b, c; REVOKE ALL ON revoked, parent FROM ann; ALTER TABLE narrowed DROP ssn",
    );
    s.change("DROP FUNCTION mighty, own; DROP TABLE members, revoked, narrowed; CREATE TABLE members (name text)");
    s.ann_gets("UNDROP TABLE a", DENIED);
    s.ann_gets("SELECT mighty()", "42883");
    s.ann_gets(
        "UNDROP TABLE b; INSERT INTO b VALUES (1); SELECT own()",
        "t",
    );
    s.ann_gets("UNDROP TABLE c", CHANGED);
    s.change("ALTER TABLE members RENAME TO other");
    s.ann_gets("UNDROP TABLE members; UNDROP TABLE c", "");
    for table in ["revoked", "narrowed"] {
        s.admin_gets(&format!("UNDROP TABLE {table} AS OF SYSTEM TIME @"), "");
        s.ann_gets(&format!("TABLE {table}"), DENIED);
    }
}

#[test]
fn undrop_keeps_what_the_dropping_transaction_has_withdrawn() {
    let mut s = Sessions::after(
        "CREATE TABLE a (); GRANT ALL ON a TO ann; SET LOCAL ROLE ann; CREATE TABLE b ()",
    );
    s.change("REVOKE ALL ON a FROM ann; ALTER TABLE b OWNER TO postgres; DROP TABLE a, b");
    s.ann_gets("UNDROP TABLE b", DENIED);
    s.admin_gets("UNDROP TABLE a", "");
    s.ann_gets("TABLE a", DENIED);
}

#[test]
fn values_of_the_past_are_not_read_by_changed_types() {
    let mut s = Sessions::after(
        "CREATE TYPE pair AS (a int, b int); CREATE TYPE single AS (a int); CREATE TYPE mood AS ENUM ('ok');
         CREATE DOMAIN amount int; CREATE TYPE priced AS (price amount);
         CREATE TABLE pairs AS SELECT ARRAY[(1, 2)::pair] AS v; CREATE TABLE kept AS TABLE pairs;
         CREATE TABLE singles AS SELECT ROW(1)::single AS v; CREATE TABLE moods AS SELECT 'ok'::mood AS v;
         CREATE TABLE debts (v amount); CREATE TABLE paid (v amount); CREATE TABLE prices (v priced);
         CREATE TABLE credits (v amount UNIQUE); INSERT INTO credits VALUES (1);
         INSERT INTO debts VALUES (-1); INSERT INTO paid VALUES (-1); INSERT INTO prices VALUES (ROW(-1))",
    );
    s.change("DROP TABLE pairs, singles, moods, debts, prices, credits; DELETE FROM paid");
    s.change("ALTER TYPE pair DROP ATTRIBUTE a; DROP TYPE single, mood; ALTER DOMAIN amount ADD CHECK (VALUE > 0)");
    for (table, expected) in [
        ("pairs", CHANGED),
        ("singles", CHANGED),
        ("moods", CHANGED),
        ("paid", "23514"),
        ("prices", "23514"),
    ] {
        s.admin_gets(
            &format!("CREATE TABLE copy AS SELECT * FROM {table} AS OF SYSTEM TIME @"),
            expected,
        );
    }
    s.admin_gets(
        "SELECT v[1].b, v FROM pairs AS OF SYSTEM TIME @",
        r#"2 {"(1,2)"}"#,
    );
    s.admin_gets(
        "CREATE TABLE copy AS SELECT v::text FROM moods AS OF SYSTEM TIME @; TABLE copy",
        "ok",
    );
    s.admin_gets("SELECT * FROM pontoon_diff('kept', @)", CHANGED);
    s.admin_gets("UNDROP TABLE pairs", CHANGED);
    s.admin_gets("UNDROP TABLE debts", "23514");
    s.admin_gets("UNDROP TABLE prices", "23514");
    s.admin_gets(
        "UNDROP TABLE credits; SELECT * FROM credits WHERE v = 1",
        "1",
    );
    s.admin_gets("UNDROP TABLE moods; TABLE moods", "ok");
    s.admin_gets(
        "UNDROP TABLE singles; INSERT INTO singles VALUES (ROW(2)); SELECT sum((v).a) FROM singles",
        "3",
    );
}

#[test]
fn restored_definitions_follow_renames_and_take_no_namesake() {
    let mut s = Sessions::after(
        "CREATE TYPE pair AS (a int, b int); CREATE SEQUENCE ids; CREATE TABLE members AS SELECT 'ann' AS name;
         CREATE TABLE t (id int DEFAULT nextval('ids'), v pair CHECK ((v).a > 0)); GRANT ALL ON t, members TO ann;
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (current_user IN (TABLE members))",
    );
    s.change("DROP TABLE t");
    s.change(
        "ALTER TYPE pair RENAME ATTRIBUTE a TO c; ALTER TYPE pair RENAME ATTRIBUTE b TO a; DROP SEQUENCE ids;
         CREATE SEQUENCE ids; ALTER TABLE members RENAME TO staff; CREATE TABLE members (name text); UNDROP TABLE t",
    );
    s.ann_gets(
        "INSERT INTO t (v) VALUES ((1, 0)) RETURNING id IS NULL",
        "t",
    );
    s.ann_gets("INSERT INTO t (v) VALUES ((0, 1))", "23514");
}
