-- Triggers of COPY and TRUNCATE change the schema.
CREATE TABLE log (month int, line text)
CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF to_regclass('log_' || NEW.month) IS NULL THEN EXECUTE format('CREATE TABLE log_%s (CHECK (line <> ''bad'')) INHERITS (log)', NEW.month); END IF; EXECUTE format('INSERT INTO log_%s SELECT ($1).*', NEW.month) USING NEW; RETURN NULL; END $$
CREATE TRIGGER route BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION route()
COPY log FROM STDIN CSV -- 1,a|2,b|1,c
COPY log FROM STDIN CSV -- 3,a|4,bad
BEGIN; SAVEPOINT before
COPY log FROM STDIN CSV; SELECT count(*) FROM log_5 -- 5,a
ROLLBACK TO before
COPY log FROM STDIN CSV -- 6,a
COMMIT
SELECT tableoid::regclass, * FROM log ORDER BY 2, 3
SELECT to_regclass('log_3'), to_regclass('log_5')
CREATE TABLE sale (n int)
CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM sale
CREATE FUNCTION refresh() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN REFRESH MATERIALIZED VIEW total; RETURN NULL; END $$
CREATE TRIGGER refresh AFTER INSERT OR TRUNCATE ON sale EXECUTE FUNCTION refresh()
COPY sale FROM STDIN -- 1|2
SELECT * FROM total
TRUNCATE sale
SELECT * FROM total
CREATE FUNCTION widen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ALTER TABLE sale ADD more int; RETURN NEW; END $$
CREATE TRIGGER widen BEFORE INSERT ON sale FOR EACH ROW EXECUTE FUNCTION widen()
COPY sale FROM STDIN -- 1
DROP TRIGGER widen ON sale
-- A trigger in CREATE SCHEMA, and in EXPLAIN ANALYZE
CREATE FUNCTION mend() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'mends %', NEW; NEW.n := 1; RETURN NEW; END $$
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0)
CREATE SCHEMA shop CREATE TRIGGER mend BEFORE INSERT OR UPDATE ON counter FOR EACH ROW EXECUTE FUNCTION public.mend() CREATE TABLE counter (n public.positive, note text)
DO $$ DECLARE line text; BEGIN FOR line IN EXPLAIN (ANALYZE, TIMING OFF, SUMMARY OFF) INSERT INTO shop.counter VALUES (2), (3) LOOP CONTINUE WHEN line !~ '^Trigger'; RAISE NOTICE '%', line; END LOOP; END $$
-- A BEFORE trigger cannot mend a value that violates its domain.
INSERT INTO shop.counter VALUES (-1)
INSERT INTO shop.counter (note) VALUES ('none')
UPDATE shop.counter SET n = n - 5
COPY shop.counter (n) FROM STDIN -- -4
COPY shop.counter (note) FROM STDIN -- omitted
SELECT * FROM shop.counter -- in any order
-- CREATE TABLE AS with a query that writes
CREATE TABLE calls (n serial)
CREATE FUNCTION counted() RETURNS int LANGUAGE plpgsql AS $$ DECLARE own int; BEGIN INSERT INTO calls DEFAULT VALUES RETURNING n INTO own; RETURN own; END $$
CREATE FUNCTION report() RETURNS TABLE (n int, code char(3)) LANGUAGE plpgsql AS $$ BEGIN CREATE TEMP TABLE scratch ON COMMIT DROP AS SELECT counted() AS n; RETURN QUERY SELECT scratch.n, 'a'::char(3) FROM scratch; END $$
CREATE TABLE one (x) AS SELECT counted() FROM generate_series(1, 3)
CREATE TABLE IF NOT EXISTS one AS SELECT counted()
CREATE TABLE two AS SELECT counted() WITH NO DATA
CREATE TABLE again AS SELECT n, counted() FROM calls
SELECT * INTO three FROM report()
CREATE TABLE failed AS SELECT 1 / (counted() - 9) FROM generate_series(1, 3)
SELECT (SELECT sum(x) FROM one), (SELECT count(*) FROM two), (SELECT count(*) FROM again), (SELECT three FROM three), count(*), to_regclass('failed') FROM calls
SET pontoon.force_replay = on
BEGIN
CREATE TEMP TABLE own AS SELECT counted()
SELECT count(*) FROM own
COMMIT
RESET pontoon.force_replay
CREATE TABLE moved AS WITH gone AS (DELETE FROM calls WHERE n < 3 RETURNING n) SELECT * FROM gone
WITH gone AS (DELETE FROM calls WHERE n = 3 RETURNING n) SELECT * INTO TEMP TABLE moved_too FROM gone
DO $$ DECLARE bound int := 4; rows int; BEGIN CREATE TABLE in_block AS WITH gone AS (DELETE FROM calls WHERE n = bound RETURNING n) SELECT * FROM gone; GET DIAGNOSTICS rows = ROW_COUNT; RAISE NOTICE '%', rows; END $$
SELECT (SELECT sum(n) FROM moved), (SELECT n FROM moved_too), (SELECT n FROM in_block), count(*) FROM calls
CREATE MATERIALIZED VIEW never AS WITH gone AS (DELETE FROM calls RETURNING n) SELECT * FROM gone -- by code
-- A procedure chooses the modes of the transaction that it begins.
DO $$ BEGIN COMMIT; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; INSERT INTO sale VALUES (7); RAISE NOTICE '%', current_setting('transaction_isolation'); COMMIT AND CHAIN; RAISE NOTICE '%', current_setting('transaction_isolation'); END $$
DO $$ BEGIN ROLLBACK; SET TRANSACTION READ ONLY; INSERT INTO sale VALUES (8); END $$
SELECT * FROM sale
-- A function uses the client's prepared statements
CREATE TABLE part (id int PRIMARY KEY, name text)
INSERT INTO part VALUES (1, 'bolt'), (2, 'nut'), (3, 'washer')
CREATE FUNCTION run(command text) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE n bigint; BEGIN EXECUTE command; GET DIAGNOSTICS n = ROW_COUNT; RETURN n; END $$
CREATE FUNCTION names(command text) RETURNS SETOF text LANGUAGE plpgsql AS $$ DECLARE c refcursor; t text; BEGIN OPEN c FOR EXECUTE command; LOOP FETCH c INTO t; EXIT WHEN NOT FOUND; RETURN NEXT t; END LOOP; END $$
CREATE FUNCTION stable_run(command text) RETURNS void STABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE command; END $$
PREPARE parts_from (int) AS SELECT name FROM part WHERE id >= $1 ORDER BY id
PREPARE add_part (int, text) AS INSERT INTO part VALUES ($1, $2)
SELECT names('EXECUTE parts_from (2)')
SELECT run('EXECUTE add_part (4, ''pin'')')
SELECT names('EXECUTE parts_from (3)')
SELECT run('EXECUTE add_part (4, ''pin'')')
SELECT run('EXECUTE missing')
SELECT stable_run('EXECUTE parts_from (1)')
DO $$ DECLARE id int := 7; BEGIN PREPARE counted AS SELECT count(*) FROM part WHERE id < 3; END $$
EXECUTE counted
SELECT name, statement FROM pg_prepared_statements WHERE name = 'counted'
DO $$ BEGIN EXECUTE 'PREPARE counted AS SELECT 1'; END $$
DO $$ BEGIN DEALLOCATE counted; DISCARD PLANS; DISCARD SEQUENCES; END $$
EXECUTE counted
-- CREATE TABLE AS EXECUTE
CREATE TABLE late_parts (label) AS EXECUTE parts_from (1 + 2)
SELECT * FROM late_parts ORDER BY 1
PREPARE both_ways (int, text) AS SELECT $2 AS t, $1 + id AS n, $2 || name AS joined FROM part WHERE id <= $1
DO $$ BEGIN EXECUTE 'CREATE TEMP TABLE both_made AS EXECUTE both_ways (2, ''x'')'; END $$
SELECT *, pg_typeof(t), pg_typeof(n) FROM both_made ORDER BY n
SELECT run('CREATE TABLE no_parts AS EXECUTE parts_from (1) WITH NO DATA')
SELECT * FROM no_parts
CREATE TABLE refused AS EXECUTE add_part (5, 'clip')
CREATE TABLE refused AS EXECUTE parts_from
CREATE TABLE refused AS EXECUTE missing
-- A function uses the client's cursors
CREATE FUNCTION next_name(c refcursor) RETURNS text LANGUAGE plpgsql AS $$ DECLARE t text; BEGIN FETCH c INTO t; RETURN t; END $$
CREATE FUNCTION next_then_fail(c refcursor) RETURNS text LANGUAGE plpgsql AS $$ DECLARE t text; BEGIN FETCH c INTO t; PERFORM 1 / 0; EXCEPTION WHEN division_by_zero THEN RETURN t; END $$
CREATE FUNCTION rewind_and_close(c refcursor) RETURNS text LANGUAGE plpgsql AS $$ DECLARE t text; BEGIN MOVE ABSOLUTE 0 IN c; FETCH c INTO t; CLOSE c; RETURN t; END $$
BEGIN
SAVEPOINT first
SAVEPOINT second
DECLARE by_id SCROLL CURSOR FOR SELECT name FROM part ORDER BY id
INSERT INTO part VALUES (0, 'unseen')
SELECT next_name('by_id'), next_then_fail('by_id')
FETCH by_id
SELECT run('FETCH ALL IN by_id'), next_name('by_id')
SELECT rewind_and_close('by_id')
SELECT name FROM pg_cursors WHERE name = 'by_id'
DECLARE kept_open CURSOR WITH HOLD FOR SELECT name FROM part ORDER BY id
COMMIT
SELECT next_name('kept_open') FROM generate_series(1, 2)
DO $$ BEGIN COMMIT; RAISE NOTICE '%', next_name('kept_open'); ROLLBACK; END $$
FETCH kept_open
CLOSE kept_open
SELECT next_name('kept_open')
