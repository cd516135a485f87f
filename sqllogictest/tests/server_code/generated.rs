//! Random triggers on tables with cascades, partitions and policies, under random writes. Every second set of triggers
//! runs under forced replay. `PONTOON_SEED` chooses them, and `PONTOON_COMBINATIONS` their number.
//!
//! Each write is rolled back, so that PostgreSQL's heap stays in the order of the keys.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Comparison;

const WRITES_PER_SET: u64 = 4;
const TABLES: [&str; 6] = ["owner", "item", "note", "part", "low", "high"];
const EVENTS: [&str; 6] = [
    "INSERT",
    "UPDATE",
    "DELETE",
    "UPDATE OF n",
    "UPDATE OF ref OR DELETE",
    "INSERT OR UPDATE OR DELETE",
];
const CONTENTS: &str = "SELECT ARRAY(SELECT t::text FROM owner t ORDER BY id), ARRAY(SELECT t::text FROM item t ORDER BY id), \
    ARRAY(SELECT t::text FROM note t ORDER BY id), ARRAY(SELECT t::text FROM part t ORDER BY id), ARRAY(TABLE log ORDER BY 1)";

fn pick<'a>(random: &mut StdRng, all: &[&'a str]) -> &'a str {
    all.choose(random).unwrap()
}

fn trigger(random: &mut StdRng, name: &str, table: &str) -> String {
    let (mut event, mut timing) = (pick(random, &EVENTS), pick(random, &["BEFORE", "AFTER"]));
    let mut action = pick(
        random,
        &[
            "tell", "log", "change", "change", "skip", "fail", "nest", "undo",
        ],
    );
    let (mut kind, mut clauses) = ("", "FOR EACH ROW".to_owned());
    match random.random_range(0..8) {
        0 => (clauses, action) = (String::new(), pick(random, &["tell", "log", "undo"])),
        1 => {
            (timing, action) = ("AFTER", pick(random, &["old", "new"]));
            event = pick(
                random,
                &["UPDATE", if action == "old" { "DELETE" } else { "INSERT" }],
            );
            let is_for_row = TABLES[..3].contains(&table) && random.random();
            clauses = format!(
                "REFERENCING {action} TABLE moved {}",
                if is_for_row { &clauses } else { "" }
            );
        }
        2 => {
            (kind, timing, clauses) = (
                "CONSTRAINT",
                "AFTER",
                format!("INITIALLY DEFERRED {clauses}"),
            )
        }
        3 if !event.contains("INSERT") => clauses.push_str(" WHEN (old.n > 1)"),
        3 if !event.contains("DELETE") => clauses.push_str(" WHEN (new.n < 10)"),
        _ => {}
    }
    format!(
        "CREATE {kind} TRIGGER {name} {timing} {event} ON {table} {clauses} EXECUTE FUNCTION act('{action}');\n"
    )
}

fn write(random: &mut StdRng, table: &str) -> String {
    let [a, b, parent] = [0..4, 4..8, 1..6].map(|range| random.random_range(range));
    let rows = format!("VALUES ({a}, 1, 5), ({b}, {parent}, 1), (9, NULL, 2)");
    let filter = pick(random, &["", "WHERE id = 1", "WHERE id > 1", "WHERE n < 4"]);
    let set = pick(
        random,
        &[
            "n = t.n + 1",
            "n = t.n * 9",
            "id = t.id + 20",
            "ref = 3",
            "n = NULL",
        ],
    );
    match random.random_range(0..10) {
        0 => format!(
            "INSERT INTO {table} (id, ref, n) VALUES (0, 1, 1), ({b}, {parent}, 3) RETURNING *"
        ),
        1 => format!("INSERT INTO {table} (id, ref, n) {rows} ON CONFLICT DO NOTHING RETURNING *"),
        2 => format!(
            "INSERT INTO {table} AS t (id, ref, n) {rows} ON CONFLICT (id) DO UPDATE SET {set} WHERE excluded.n > 1 RETURNING *"
        ),
        3 => format!(
            "MERGE INTO {table} t USING ({rows}) s (id, ref, n) ON t.id = s.id WHEN MATCHED AND t.n > 2 THEN DELETE \
             WHEN MATCHED THEN UPDATE SET {set} WHEN NOT MATCHED THEN INSERT (id, ref, n) VALUES (s.id, s.ref, s.n)"
        ),
        4 => format!("COPY {table} (id, ref, n) FROM STDIN CSV -- 0,1,1|{b},{parent},3"),
        5..8 => format!("UPDATE {table} t SET {set} {filter} RETURNING *"),
        _ => format!("DELETE FROM {table} {filter} RETURNING *"),
    }
}

#[test]
fn combinations_of_triggers() {
    let Some(mut both) = Comparison::start() else {
        return;
    };
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let random = &mut StdRng::seed_from_u64(number("PONTOON_SEED", 1));
    both.run(include_str!("schema.sql"));
    // These joins would change the order of the rows of MERGE.
    both.postgres
        .query_all("SET enable_hashjoin = off; SET enable_mergejoin = off")
        .unwrap();
    for set in 0..number("PONTOON_COMBINATIONS", 300) / WRITES_PER_SET {
        let target = pick(
            random,
            &["owner", "owner", "item", "note", "part", "part", "high"],
        );
        let (mut create, mut drop) = (String::new(), String::new());
        // The first name precedes those of PostgreSQL's triggers for foreign keys.
        for name in ["\"A\"", "b", "c", "d", "e", "f"] {
            let table = if random.random_bool(0.3) {
                target
            } else {
                pick(random, &TABLES)
            };
            create.push_str(&trigger(random, name, table));
            drop.push_str(&format!("DROP TRIGGER {name} ON {table};"));
        }
        both.run(&create);
        both.pontoon
            .query_all(&format!("SET pontoon.force_replay = {}", set % 2))
            .unwrap();
        for _ in 0..WRITES_PER_SET {
            let begin = format!(
                "BEGIN; SET LOCAL ROLE {}; SAVEPOINT s;",
                pick(random, &["postgres", "postgres", "clerk"])
            );
            let (write, end) = (
                write(random, target),
                pick(random, &["RELEASE s", "RELEASE s", "ROLLBACK TO s"]),
            );
            both.run(&begin);
            if both.compare(&format!("{create}{begin}"), &write) {
                both.compare(
                    &format!("{create}{begin}{write}\n"),
                    &format!(
                        "{end}; SELECT 1; SET CONSTRAINTS ALL IMMEDIATE; RESET ROLE; {CONTENTS}"
                    ),
                );
            }
            both.run("ROLLBACK");
        }
        both.run(&drop);
        if !both.differences.is_empty() {
            break;
        }
    }
    both.finish();
}
