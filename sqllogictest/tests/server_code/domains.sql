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
