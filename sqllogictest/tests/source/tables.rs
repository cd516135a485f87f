//! Pins the tables from which stored bytes are computed. A write computes the old row's index entries again in
//! order to remove them, so another table leaves stale entries. `PONTOON_REWRITE` does not apply here.

use std::fs;

use crate::root;

const ADVICE: &str = "see \"Tables\" in docs/internals/formats.md";

/// Package, version, and the table that it holds.
const PACKAGES: [(&str, &str, &str); 8] = [
    ("chrono-tz", "0.10.4", "time zones (IANA 2025b)"),
    ("icu_collator", "2.4.1", "the layout of collation keys"),
    ("icu_collator_data", "2.4.0", "collations"),
    ("icu_normalizer_data", "2.4.0", "normal forms"),
    ("icu_properties_data", "2.4.0", "character properties"),
    ("regex-syntax", "0.8.12", "character classes"),
    ("rust-stemmers", "1.2.0", "stems"),
    ("frostem", "3.20261223.1", "stems"),
];

#[test]
fn the_packages_with_tables_are_pinned() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).unwrap();
    for (name, version, table) in PACKAGES {
        // Of several versions the newest is listed last.
        let heading = format!("name = \"{name}\"\nversion = \"");
        let (_, rest) = lock.rsplit_once(&heading).expect(name);
        assert_eq!(
            rest.split('"').next(),
            Some(version),
            "{name} holds {table}: {ADVICE}"
        );
    }
}
