-- Functions in definitions
CREATE TABLE log (n serial, what text)
CREATE FUNCTION logged() RETURNS int LANGUAGE sql AS $$ INSERT INTO log (what) VALUES ('default') RETURNING n $$
CREATE FUNCTION digits(text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT regexp_replace($1, '\D', '', 'g') $$
CREATE FUNCTION has_room() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) < 4 FROM locker); END'
CREATE DOMAIN code AS text CHECK (digits(VALUE) <> '')
CREATE TABLE locker (id int PRIMARY KEY DEFAULT logged(), code text, plain text GENERATED ALWAYS AS (digits(code)) STORED, spare code, CHECK (has_room()))
CREATE UNIQUE INDEX by_digits ON locker (digits(code)) WHERE digits(code) <> '0'
CREATE INDEX ON locker (logged())
INSERT INTO locker (code) VALUES ('1-2'), ('3-4') RETURNING *
INSERT INTO locker (code) VALUES ('1 2')
INSERT INTO locker (id, spare) VALUES (50, 'x')
INSERT INTO locker (code) SELECT generate_series(5, 9)
COPY locker (code) FROM STDIN -- 7|8|9
ALTER FUNCTION digits RENAME TO only_digits
INSERT INTO locker (code) VALUES ('1.2') ON CONFLICT (only_digits(code)) WHERE only_digits(code) <> '0' DO UPDATE SET code = '5.6' RETURNING *
SELECT pg_get_indexdef('by_digits'::regclass), pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'locker'::regclass ORDER BY adnum
DROP FUNCTION only_digits
CREATE OR REPLACE FUNCTION only_digits(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT reverse($1)'
DELETE FROM locker; INSERT INTO locker (code) VALUES ('65'), ('x') RETURNING *; ANALYZE locker; REINDEX TABLE locker
CREATE INDEX CONCURRENTLY ON locker (only_digits(plain))
SET enable_seqscan = off; SELECT code FROM locker WHERE only_digits(plain) = '65'
CREATE ROLE clerk; GRANT ALL ON locker TO clerk; REVOKE ALL ON FUNCTION has_room FROM PUBLIC
SET ROLE clerk; INSERT INTO locker VALUES (70, '1')
DROP FUNCTION logged, has_room CASCADE; INSERT INTO locker SELECT g, g FROM generate_series(101, 109) g
-- A volatile function sees the earlier rows of its statement
CREATE TABLE t (id int PRIMARY KEY, n int)
CREATE FUNCTION next_id() RETURNS int LANGUAGE sql AS 'SELECT coalesce(max(id), 0) + 1 FROM t'; CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT sum(n) FROM t'
INSERT INTO t VALUES (next_id(), 1), (next_id(), 1); INSERT INTO t SELECT next_id(), 1 FROM generate_series(1, 3) RETURNING id, total()
UPDATE t SET n = total() RETURNING *
DELETE FROM t WHERE total() > 110 RETURNING id
CREATE FUNCTION clear(int) RETURNS int LANGUAGE sql AS 'UPDATE t SET n = 0 WHERE id = $1 RETURNING 1'
UPDATE t SET n = clear(4) WHERE id = 5; UPDATE t SET n = clear(5) WHERE id = 5
-- Procedures
TRUNCATE t
CREATE PROCEDURE put(k int, OUT said text, INOUT n int DEFAULT 7) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (k, n); said := 'ok'; n := n + 1; END $$
CREATE PROCEDURE plain(VARIADIC int[]) LANGUAGE sql AS 'INSERT INTO t SELECT unnest($1)'
CALL put(1, NULL); CALL put(n => 3, k => 2, said => NULL); CALL plain(3, 4)
DO $$ DECLARE a text; b int := 1; BEGIN CALL put(5, a, b); RAISE NOTICE '% %', a, b; CALL put(6, a, 2); END $$
CALL put(1)
CALL total()
SELECT plain(1) -- by code
DROP FUNCTION put(int, int)
CREATE PROCEDURE bad() STABLE LANGUAGE sql AS ''
SELECT prokind, prorettype::regtype, pg_get_functiondef(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname IN ('put', 'plain') ORDER BY proname
SELECT routine_type, data_type FROM information_schema.routines WHERE routine_name = 'put'
REVOKE ALL ON ALL PROCEDURES IN SCHEMA public FROM PUBLIC; SET ROLE clerk; SELECT only_digits('ab'); CALL plain(9)
COMMENT ON PROCEDURE put IS 'x'; ALTER ROUTINE put RENAME TO store; DROP PROCEDURE store(int, text, int)
CREATE PROCEDURE portions(upto int) LANGUAGE plpgsql AS $$ BEGIN FOR i IN 10..upto LOOP INSERT INTO t VALUES (i, 1 / (15 - i)); PERFORM set_config('app.last', i::text, false); IF i % 2 = 0 THEN COMMIT; ELSE ROLLBACK; END IF; END LOOP; END $$
CALL portions(20)
SELECT array_agg(id ORDER BY id), current_setting('app.last') FROM t
DO $$ BEGIN DELETE FROM t; CREATE TABLE made (i int); CALL portions(11); INSERT INTO made VALUES (1); COMMIT AND CHAIN; DROP TABLE made; ROLLBACK; INSERT INTO made VALUES (2); END $$
TABLE made; DELETE FROM t RETURNING id
BEGIN; CALL portions(10)
ROLLBACK
SELECT 1; CALL portions(10)
DO $$ BEGIN COMMIT; EXCEPTION WHEN division_by_zero THEN END $$
CREATE FUNCTION commits() RETURNS void LANGUAGE plpgsql AS 'BEGIN CALL portions(10); END'
SELECT commits()
ALTER PROCEDURE portions SET search_path FROM CURRENT
CALL portions(10)
-- Cursors
INSERT INTO t SELECT g, 0 FROM generate_series(1, 5) g
DO $$ DECLARE c SCROLL CURSOR (low int, high int) FOR SELECT id FROM t WHERE id BETWEEN low AND high ORDER BY id; x int; r record; BEGIN OPEN c(high := 4, low := 2); FETCH c INTO x; FETCH LAST FROM c INTO r; RAISE NOTICE '% % %', c, x, r; MOVE BACKWARD x IN c; FETCH RELATIVE 0 FROM c INTO x; MOVE ALL IN c; FETCH c INTO r; RAISE NOTICE '% % %', x, r, FOUND; CLOSE c; FOR s IN c(1, 2) LOOP RAISE NOTICE '%', s.id; COMMIT; END LOOP; FETCH c INTO x; END $$
DO $$ DECLARE c CURSOR FOR SELECT * FROM t FOR UPDATE; BEGIN FOR r IN c LOOP UPDATE t SET n = r.id * 2 WHERE CURRENT OF c; END LOOP; END $$
CREATE FUNCTION opened(c refcursor) RETURNS refcursor LANGUAGE plpgsql AS $$ BEGIN OPEN c NO SCROLL FOR EXECUTE 'SELECT * FROM t WHERE id > $1 ORDER BY id' USING 1; RETURN c; END $$
BEGIN; SELECT opened('a'); DELETE FROM t; FETCH 2 a; SAVEPOINT s; SELECT opened('b'); ROLLBACK TO s; SELECT name FROM pg_cursors; FETCH ALL a; FETCH PRIOR a
ROLLBACK; FETCH a
SELECT opened('a'), opened('a')
DO $$ DECLARE c refcursor; BEGIN CLOSE c; END $$
-- Forms that real schemas use
CREATE FUNCTION area(t) RETURNS int LANGUAGE sql AS 'SELECT $1.id * $1.n'; SELECT area(t), ROW(t.*, 1), ROW(t.*) = ROW(1, 2) FROM t ORDER BY id
UPDATE t SET (id, n) = ROW(v.*) FROM (VALUES (1, 9)) v (id, n) WHERE v.id = t.id RETURNING t.n
SELECT length(NORMALIZE(U&'e\0301')), length(NORMALIZE(U&'\FB01\00E9', NFKD)), U&'e\0301' IS NFD NORMALIZED, U&'e\0301' IS NOT NORMALIZED
CREATE TABLE nick (name text CHECK (name IS NORMALIZED)); CREATE UNIQUE INDEX ON nick (NORMALIZE(name, NFKC)); CREATE VIEW nicks AS SELECT NORMALIZE(name, NFKD) FROM nick
INSERT INTO nick VALUES (U&'\FB01'); TABLE nicks; INSERT INTO nick VALUES ('fi')
SET bytea_output = escape; SELECT b, ARRAY[b], to_json(b), b::text FROM (VALUES ('\x61005c7fff'::bytea)) v (b)
SELECT to_json('1 2'::int2vector), to_jsonb('1 2'::oidvector), row_to_json(ROW('1 2'::int2vector))
SELECT name(nick), name(nick.*), name(ROW('a')::nick) FROM nick
CREATE TYPE span AS (low int, high int); CREATE TABLE spans (s span); INSERT INTO spans VALUES ('(1,2)'); CREATE VIEW highs AS SELECT high(s) FROM spans
ALTER TYPE span RENAME ATTRIBUTE high TO top; TABLE highs
CREATE PROCEDURE twin(OUT a int, b int) LANGUAGE sql AS 'SELECT b'; CREATE PROCEDURE twin(a int, b int) LANGUAGE sql AS 'SELECT b'
DROP PROCEDURE twin(int, int)
DROP PROCEDURE twin(IN int, IN int); CALL twin(NULL, 2); DROP PROCEDURE twin(int, int)
DO $$ DECLARE c CONSTANT refcursor; BEGIN OPEN c FOR SELECT 1; END $$
-- Arithmetic in loops, whose later rounds take a shorter way
CREATE DOMAIN small AS int CHECK (VALUE < 5)
DO $$ DECLARE n int := 27; steps smallint := 0; BEGIN WHILE n <> 1 AND steps < 999 OR false LOOP IF n % 2 = 0 THEN n := n / 2; ELSE n := 3 * n + 1; END IF; steps := steps + 1; END LOOP; RAISE NOTICE '%', steps; END $$
DO $$ DECLARE n int := 1; wide bigint := 0; BEGIN LOOP wide := n * 3; n := wide; END LOOP; END $$
DO $$ DECLARE n smallint := 1; wide bigint := 7; BEGIN LOOP n := n * wide; END LOOP; END $$
DO $$ DECLARE n bigint := 1; BEGIN LOOP n := n * -7; END LOOP; END $$
DO $$ DECLARE n int := 0; BEGIN FOR i IN REVERSE 3..0 LOOP n := n + -7 / i + -7 % i; RAISE NOTICE '%', n; END LOOP; END $$
DO $$ DECLARE n int := 0; other int := 1; BEGIN FOR i IN 1..4 LOOP n := i + other; other := nullif(i, 2); RAISE NOTICE '% %', n, i; i := NULL; END LOOP; END $$
DO $$ DECLARE n small := 0; BEGIN LOOP n := n + 1; END LOOP; END $$
DO $$ DECLARE n int := 0; flag bool := false; shown text; BEGIN FOR i IN 0..2 LOOP flag := i % 2; shown := i + 1; IF i - i THEN n := 9; END IF; RAISE NOTICE '% % %', flag, shown, n; END LOOP; END $$
-- The stack of calls.
CREATE FUNCTION deepest() RETURNS text LANGUAGE plpgsql AS $$DECLARE c text; BEGIN GET DIAGNOSTICS c = PG_CONTEXT; RAISE NOTICE '%', c; RAISE 'x'; EXCEPTION WHEN others THEN GET STACKED DIAGNOSTICS c = PG_EXCEPTION_CONTEXT; RAISE NOTICE '%', c; RETURN c; END$$
CREATE FUNCTION deeper() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN deepest(); END$$
DO $$BEGIN PERFORM deeper(); END$$
-- How often a volatile function runs.
CREATE SEQUENCE runs; CREATE TABLE thrice AS SELECT generate_series(1, 3) AS n; CREATE FUNCTION ignores(bigint) RETURNS int LANGUAGE sql AS 'SELECT 1'
SELECT EXISTS (SELECT nextval('runs') FROM thrice), EXISTS (SELECT nextval('runs') FROM thrice LIMIT 2), ignores(nextval('runs')); SELECT nextval('runs')
SELECT EXISTS (SELECT nextval('runs'), count(*) FROM thrice); SELECT nextval('runs')
DO $$DECLARE x int; BEGIN EXECUTE $q$SELECT nextval('runs') FROM thrice$q$ INTO x; END$$; SELECT nextval('runs')
CREATE TABLE merged (id serial, n int UNIQUE); MERGE INTO merged USING thrice t ON false WHEN NOT MATCHED AND t.n = 2 THEN INSERT (n) VALUES (2) WHEN NOT MATCHED THEN INSERT (n) VALUES (t.n); TABLE merged ORDER BY id
MERGE INTO merged m USING thrice t ON m.id = t.n WHEN MATCHED AND t.n = 2 THEN UPDATE SET n = 1 WHEN MATCHED THEN UPDATE SET n = m.n - 1; TABLE merged ORDER BY id
