-- Every path computes generated columns before it tests policies and constraints.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE parent (id int PRIMARY KEY)
INSERT INTO parent SELECT generate_series(1, 60)
CREATE TABLE t (id int PRIMARY KEY, p int REFERENCES parent ON UPDATE CASCADE, twice int GENERATED ALWAYS AS (p * 2) STORED CHECK (twice < 100) UNIQUE)
INSERT INTO t VALUES (1, 1) RETURNING *
INSERT INTO t SELECT i, i FROM generate_series(2, 4) i RETURNING *
INSERT INTO t VALUES (5, 50)
UPDATE t SET p = 11 WHERE id = 1 RETURNING *
UPDATE t SET p = 50 WHERE id = 1
UPDATE t SET p = p + 20, twice = DEFAULT WHERE id > 2 RETURNING *
INSERT INTO t VALUES (2, 7) ON CONFLICT (id) DO UPDATE SET p = excluded.twice RETURNING *
INSERT INTO t VALUES (2, 30) ON CONFLICT (id) DO UPDATE SET p = excluded.twice
INSERT INTO t VALUES (9, 11) ON CONFLICT (twice) DO NOTHING RETURNING *
MERGE INTO t USING (VALUES (3, 33), (6, 6)) s (id, p) ON t.id = s.id WHEN MATCHED THEN UPDATE SET p = s.p WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.p)
UPDATE parent SET id = -id WHERE id = 33
UPDATE parent SET id = 70 WHERE id = 6
TABLE t ORDER BY id
CREATE ROLE writer; GRANT ALL ON SCHEMA own TO writer; GRANT ALL ON t, parent TO writer
ALTER TABLE t ENABLE ROW LEVEL SECURITY
CREATE POLICY small ON t USING (true) WITH CHECK (twice < 60)
SET ROLE writer
INSERT INTO t VALUES (7, 29)
INSERT INTO t VALUES (8, 55)
UPDATE t SET p = 55 WHERE id = 7
INSERT INTO t VALUES (7, 1) ON CONFLICT (id) DO UPDATE SET p = 55
RESET ROLE
CREATE VIEW low AS SELECT * FROM t WHERE twice < 20 WITH CHECK OPTION
INSERT INTO low VALUES (8, 10)
UPDATE low SET p = 10 WHERE id = 6
UPDATE low SET p = 9 WHERE id = 6 RETURNING *
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- The subquery of a policy sees no row of its own statement.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE t (id int PRIMARY KEY, pad text)
CREATE VIEW everything AS TABLE t
GRANT ALL ON SCHEMA own TO writer; GRANT ALL ON t, everything TO writer
ALTER TABLE t ENABLE ROW LEVEL SECURITY
CREATE POLICY first ON t USING (true) WITH CHECK (NOT EXISTS (SELECT FROM everything e WHERE e.id = t.id - 19000))
SET ROLE writer
INSERT INTO t SELECT i, '' FROM generate_series(1, 20000) i
INSERT INTO t VALUES (30000, '')
RESET ALL; RESET ROLE; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A generated column follows its function, and the row to another partition or in a child.
CREATE SCHEMA own; SET search_path = own
CREATE FUNCTION next(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 1'
CREATE TABLE p (k int, g int GENERATED ALWAYS AS (next(k)) STORED) PARTITION BY LIST (k)
CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1)
CREATE TABLE p2 PARTITION OF p DEFAULT
INSERT INTO p VALUES (1), (5) RETURNING *
UPDATE p SET k = k + 1 RETURNING *, tableoid::regclass -- in any order
CREATE OR REPLACE FUNCTION next(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 100'
INSERT INTO p VALUES (1), (7) RETURNING *
CREATE TABLE base (a int, b int)
CREATE TABLE child (c int GENERATED ALWAYS AS (a + b) STORED) INHERITS (base)
INSERT INTO child VALUES (1, 2)
UPDATE base SET a = 10 RETURNING *
TABLE child
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A write returns the ctid by which the row is found, also without a key.
CREATE TABLE keyless (v int)
CREATE TABLE seen (place tid)
WITH w AS (INSERT INTO keyless VALUES (1), (1) RETURNING ctid) INSERT INTO seen TABLE w
SELECT count(*) FROM keyless JOIN seen ON keyless.ctid = place
TRUNCATE seen
WITH w AS (UPDATE keyless SET v = 2 RETURNING ctid) INSERT INTO seen TABLE w
SELECT count(*) FROM keyless JOIN seen ON keyless.ctid = place
CREATE FUNCTION kept() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'
CREATE TRIGGER kept BEFORE INSERT ON keyless FOR EACH ROW EXECUTE FUNCTION kept()
WITH w AS (INSERT INTO keyless VALUES (3), (3) RETURNING ctid) INSERT INTO seen TABLE w
SELECT count(*) FROM keyless JOIN seen ON keyless.ctid = place
DROP TABLE keyless, seen; DROP FUNCTION kept
