CREATE DOMAIN pos AS int CHECK (VALUE > 0); CREATE TYPE pair AS (a pos, b int); CREATE TABLE t (p pos, i int, r pair, l pos[]); INSERT INTO t VALUES (1, 2, (3, 4), '{5}')
CREATE FUNCTION inlined(int) RETURNS pos LANGUAGE sql AS 'SELECT $1'; CREATE FUNCTION plain(int) RETURNS int LANGUAGE sql AS 'SELECT $1'
CREATE FUNCTION called() RETURNS pos LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'; CREATE FUNCTION many() RETURNS SETOF pos LANGUAGE sql AS 'SELECT p FROM t'
SELECT pg_typeof(p), pg_typeof(p::int), pg_typeof(1::pos::int), pg_typeof(p + 1), pg_typeof((r).a), pg_typeof(l[1]), pg_typeof(ARRAY[p]), pg_typeof((SELECT p)) FROM t
SELECT pg_typeof(inlined(1)), pg_typeof(plain(p)), pg_typeof(called()), pg_typeof(abs(called())), pg_typeof(coalesce(p, called())), pg_typeof(coalesce(p, 1)), pg_typeof(greatest(p, p)), pg_typeof(nullif(p, p)) FROM t
SELECT pg_typeof(CASE WHEN i > 0 THEN p ELSE p END), pg_typeof(CASE WHEN i > 0 THEN p END), pg_typeof(CASE i WHEN 0 THEN p ELSE p::int END) FROM t
SELECT pg_typeof(a), pg_typeof(b) FROM (SELECT p, p FROM t UNION SELECT p, 1 FROM t) s (a, b)
WITH w AS (SELECT * FROM t), u AS (UPDATE t SET i = i RETURNING p) SELECT pg_typeof(w.p), pg_typeof(u.p), pg_typeof(m), pg_typeof(n), pg_typeof(column1) FROM w, u, many() m, inlined(1) n, (VALUES (1::pos)) v
CREATE VIEW v AS SELECT p, p::int AS base, coalesce(p, p) AS c, called() AS f, max(p) FROM t GROUP BY p; CREATE TABLE made AS SELECT * FROM v
SELECT attrelid::regclass::text, attname, atttypid::regtype FROM pg_attribute WHERE attrelid IN ('v'::regclass, 'made'::regclass) AND attnum > 0 ORDER BY 1, attnum
INSERT INTO made (c) VALUES (0)
INSERT INTO made (base) VALUES (0)
CREATE TABLE parts (p pos) PARTITION BY LIST (p); CREATE TABLE part PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (1) RETURNING pg_typeof(p); SELECT pg_typeof(p), pg_typeof(parts.p) FROM parts JOIN t USING (p)
CREATE FUNCTION which(pos) RETURNS text LANGUAGE sql AS $$SELECT 'domain'$$; CREATE FUNCTION which(int) RETURNS text LANGUAGE sql AS $$SELECT 'base'$$
SELECT which(p), which(p::int), which(called()), which(coalesce(p, 1)) FROM t
DO $$DECLARE x pos := 1; BEGIN RAISE NOTICE '% %', pg_typeof(x), which(x); END$$
PREPARE own (pos) AS SELECT $1, pg_typeof($1); EXECUTE own (1); SELECT parameter_types FROM pg_prepared_statements
CREATE TABLE other ()
EXECUTE own (0)
CREATE FUNCTION outs(OUT a pos, OUT b text) LANGUAGE sql AS $$SELECT 1::pos, 'x'$$; CREATE FUNCTION same(anyelement) RETURNS anyelement LANGUAGE sql AS 'SELECT $1'; CREATE FUNCTION zero() RETURNS record LANGUAGE sql AS 'SELECT 0'
SELECT pg_typeof(a), pg_typeof((outs()).a), pg_typeof(same(a)), pg_typeof(array_agg(a) OVER ()), pg_typeof(lag(a, 1) OVER ()) FROM outs()
SELECT * FROM zero() AS z (a pos)
SELECT CASE WHEN i > 0 THEN t.* END, pg_typeof(CASE WHEN i > 0 THEN t END), t.* IN (SELECT x FROM t x) FROM t
-- Collations.
CREATE DOMAIN word AS text COLLATE "en-x-icu"; CREATE TABLE words (w text COLLATE "en-x-icu"); INSERT INTO words VALUES ('a')
CREATE FUNCTION one(OUT word) LANGUAGE plpgsql AS $$BEGIN $1 := 'a'; END$$; CREATE FUNCTION two() RETURNS word LANGUAGE sql AS $$SELECT 'a'::word$$; CREATE FUNCTION early(a word) RETURNS bool LANGUAGE plpgsql AS $$BEGIN RETURN a < 'B'; END$$
SELECT one() < 'B', two() < 'B', (SELECT x < 'B' FROM one() x), early('a')
DO $$DECLARE a text COLLATE "en-x-icu" := 'a'; b word := 'a'; c words.w%TYPE := 'a'; d text := 'a'; r record; k CURSOR FOR TABLE words; BEGIN SELECT w, d AS plain INTO r FROM words; RAISE NOTICE '% % % % % %', a < 'B', b < 'B', c < 'B', d < 'B', r.w < 'B', r.plain < 'B'; FOR s IN k LOOP RAISE NOTICE '%', s.w < 'B'; END LOOP; END$$
DO $$DECLARE a int COLLATE "C"; BEGIN END$$
-- The domain of an extension.
CREATE EXTENSION earthdistance CASCADE; CREATE TABLE places (at earth); INSERT INTO places VALUES (ll_to_earth(1, 2)); SELECT round(latitude(at)), pg_typeof(at) FROM places
INSERT INTO places VALUES ('(1, 2, 3)')
DROP DOMAIN earth CASCADE
DROP EXTENSION earthdistance
DROP TABLE places; CREATE SCHEMA geo; ALTER EXTENSION earthdistance SET SCHEMA geo; SELECT typnamespace::regnamespace, deptype FROM pg_type JOIN pg_depend ON objid = oid AND deptype = 'e' WHERE typname = 'earth'
DROP EXTENSION earthdistance; SELECT count(*) FROM pg_type WHERE typname = 'earth'
