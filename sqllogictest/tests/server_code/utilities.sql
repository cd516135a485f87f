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
