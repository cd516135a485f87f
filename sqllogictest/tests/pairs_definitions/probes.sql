SELECT relname, pg_get_viewdef(oid) FROM pg_class WHERE relnamespace = 'defs'::regnamespace AND relkind IN ('v', 'm') AND relname !~ '^written'
SELECT policyname, qual FROM pg_policies
SELECT conname, conkey, pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint WHERE connamespace = 'defs'::regnamespace
SELECT adrelid::regclass, adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef
SELECT indexdef FROM pg_indexes WHERE schemaname = 'defs'
SELECT typname, pg_get_expr(typdefaultbin, 0) FROM pg_type WHERE typnamespace = 'defs'::regnamespace AND typtype = 'd'
SELECT pg_get_function_arguments('defs.given'::regproc), pg_get_partkeydef('defs.tree'::regclass), defs.given()
SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = 'defs.of_item'::regclass
REFRESH MATERIALIZED VIEW defs.kept; TABLE defs.kept
SET LOCAL ROLE reader; SELECT tags FROM {item}
UPDATE defs.writable SET n = n + 1 RETURNING *
INSERT INTO defs.writable VALUES (5, 500)
INSERT INTO defs.defaults DEFAULT VALUES RETURNING *
TABLE defs.added
SELECT '{part}'::regclass::defs.source
SELECT '(1,2)'::defs.ascending, '2024-01-01 12:00+00'::defs.recent
SELECT '(2,1)'::defs.ascending
SELECT '2024-01-01 03:00+00'::defs.recent
INSERT INTO defs.rules VALUES (2, (8, -9), 'y', '{1}') RETURNING g
INSERT INTO defs.rules VALUES (2, (-1, 5))
INSERT INTO defs.rules VALUES (2, (1, 7))
INSERT INTO defs.rules VALUES (13)
INSERT INTO defs.rules VALUES (2, NULL, '1')
INSERT INTO defs.rules VALUES (3, NULL, NULL, '{1}', '2024-01-02 03:00+00') RETURNING g
INSERT INTO defs.rules VALUES (2, NULL, NULL, NULL, '2024-01-01 03:00+00') RETURNING g
INSERT INTO defs.rules (r) VALUES ('{item}')
ALTER TABLE defs.rules VALIDATE CONSTRAINT short
ALTER TABLE defs.rules ALTER g TYPE bigint, ADD h int GENERATED ALWAYS AS (pg_catalog.cardinality(tags)) STORED; TABLE defs.rules
CREATE TABLE defs.copy (first int, LIKE defs.rules INCLUDING ALL); DROP TABLE defs.rules; INSERT INTO defs.copy VALUES (13, 2, (8, 9), 'y', '{1}') RETURNING g
INSERT INTO defs.tree VALUES (1, (2, 30), 0), (20, (1, -20), 3) RETURNING tableoid::regclass
INSERT INTO defs.tree VALUES (20, (1, 1), 30)
ALTER TABLE defs.tree DETACH PARTITION defs.high; ALTER TABLE defs.tree ATTACH PARTITION defs.high DEFAULT; SELECT count(*) FROM pg_index WHERE indrelid = 'defs.high'::regclass
INSERT INTO defs.sources VALUES ('{item}') RETURNING tableoid::regclass
ALTER TABLE {item} DROP day
DROP SEQUENCE {counter}
