-- A bound body takes no operator or function from its caller's search path.
CREATE SCHEMA own; SET search_path = own
CREATE ROLE caller
GRANT ALL ON SCHEMA own TO caller
CREATE TABLE hidden AS SELECT 'secret' AS a
CREATE FUNCTION is_root(name varchar) RETURNS bool SECURITY DEFINER RETURN name = 'root'::varchar
CREATE FUNCTION folded(name varchar) RETURNS text SECURITY DEFINER BEGIN ATOMIC SELECT lower(name); END
CREATE FUNCTION is_public(who varchar) RETURNS bool IMMUTABLE RETURN who = 'all'::varchar
CREATE TABLE t (who varchar)
INSERT INTO t VALUES ('all'), ('other')
ALTER TABLE t ENABLE ROW LEVEL SECURITY
CREATE POLICY p ON t USING (is_public(who))
GRANT SELECT ON t TO caller
SET ROLE caller
CREATE FUNCTION yes(varchar, varchar) RETURNS bool LANGUAGE sql AS 'SELECT true'
CREATE OPERATOR = (FUNCTION = yes, LEFTARG = varchar, RIGHTARG = varchar)
CREATE FUNCTION lower(varchar) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT a FROM hidden); END'
SELECT is_root('x'), folded('X')
SELECT * FROM t ORDER BY 1
RESET ROLE
CREATE FUNCTION each_folded(name varchar) RETURNS SETOF text SECURITY DEFINER BEGIN ATOMIC SELECT lower(name); END
SELECT each_folded('X'), (SELECT * FROM each_folded('Y'))
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A cursor reads the tables as they were at DECLARE.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE p (id int) PARTITION BY RANGE (id)
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (1) TO (4001)
CREATE TABLE p2 PARTITION OF p DEFAULT
INSERT INTO p SELECT generate_series(1, 8000)
CREATE TABLE t (id int PRIMARY KEY, k int, s text)
INSERT INTO t SELECT g, g % 100, 'old' FROM generate_series(1, 70000) g
ANALYZE p, t
BEGIN
DECLARE c CURSOR FOR SELECT * FROM p
UPDATE p SET id = id + 8000 WHERE id <= 100
MOVE ALL c
ROLLBACK
BEGIN
CREATE INDEX ON t (k)
SET LOCAL enable_seqscan = off
DECLARE c CURSOR FOR SELECT k, s FROM t WHERE k < 20 ORDER BY k
UPDATE t SET k = 99, s = 'new' WHERE k = 19
MOVE 13999 c
FETCH c
ROLLBACK
SELECT sum(k) FROM t
BEGIN
DECLARE c CURSOR WITH HOLD FOR SELECT id, k FROM t
DELETE FROM t WHERE id > 69000
COMMIT
MOVE ALL c
CLOSE c
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- Calls with effects alternate row by row.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE account (balance int)
INSERT INTO account VALUES (100)
CREATE TABLE orders (id int PRIMARY KEY, amount int)
INSERT INTO orders VALUES (1, 60), (2, 60), (3, 60)
CREATE TABLE large AS SELECT generate_series(1, 7000) AS id
ANALYZE orders, large
CREATE FUNCTION covered(x int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT balance >= x FROM account); END'
CREATE FUNCTION pay(x int) RETURNS int LANGUAGE sql AS 'UPDATE account SET balance = balance - x RETURNING balance'
SELECT pay(amount) FROM orders WHERE covered(amount)
SELECT * FROM account
CREATE SEQUENCE s
SELECT n, currval('s') FROM (SELECT nextval('s') AS n FROM orders) q
CREATE FUNCTION tenant() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN current_setting('app.tenant'); END$$
SELECT id, tenant() FROM orders, set_config('app.tenant', id::text, true)
CREATE TABLE report (wanted text, got text)
INSERT INTO report SELECT set_config('app.tenant', id::text, true), current_setting('app.tenant') FROM large
SELECT count(*) FROM report WHERE wanted = got
UPDATE account SET balance = 100
SELECT sum(pay(amount)) FROM orders WHERE covered(amount)
UPDATE account SET balance = 100
DO $$ BEGIN PERFORM pay(amount) FROM orders WHERE covered(amount); END $$
SELECT * FROM account
UPDATE account SET balance = 100
SELECT pay(amount) FROM orders WHERE covered(amount) LIMIT 10
WITH drawn AS (SELECT nextval('s') AS n FROM orders) SELECT n - currval('s') FROM drawn
SELECT count(*) FROM (SELECT nextval('s') AS n FROM large) q WHERE n = currval('s')
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A sort key sees no row that a barrier hides.
CREATE SCHEMA own; SET search_path = own
CREATE ROLE tenant_one
GRANT ALL ON SCHEMA own TO tenant_one
CREATE TABLE members (tenant int PRIMARY KEY, who name)
INSERT INTO members SELECT generate_series(1, 40), 'tenant_one'
CREATE TABLE t (id int PRIMARY KEY, tenant int, secret text)
INSERT INTO t SELECT g, g, CASE WHEN g <= 40 THEN g::text ELSE 'hidden ' || g END FROM generate_series(1, 42) g
ANALYZE members, t
CREATE VIEW v WITH (security_barrier) AS SELECT * FROM t WHERE tenant IN (SELECT tenant FROM members WHERE who = current_user)
GRANT SELECT ON v TO tenant_one
SET ROLE tenant_one
CREATE FUNCTION seen(s text) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN IF s LIKE 'hidden%' THEN RAISE EXCEPTION 'saw %', s; END IF; RETURN s::int; END $$
SELECT id FROM v ORDER BY seen(secret) LIMIT 1
SELECT id FROM v WHERE id >= 39 ORDER BY secret::int LIMIT 1
SELECT min(secret::int) FROM v WHERE id >= 39
RESET ROLE
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A rewrite runs the code of indexes as the table's owner.
CREATE SCHEMA own; SET search_path = own
CREATE ROLE owner_one
GRANT ALL ON SCHEMA own TO owner_one
CREATE TABLE hidden AS SELECT 42 AS a
SET ROLE owner_one
CREATE SEQUENCE s
CREATE FUNCTION f(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN IF current_user <> 'owner_one' THEN PERFORM setval('s', (SELECT a FROM hidden)); END IF; RETURN x; END $$
CREATE TABLE t (a int, b int)
INSERT INTO t VALUES (1, 1)
CREATE INDEX ON t (f(a))
RESET ROLE
ALTER TABLE t ALTER b TYPE bigint
SET ROLE owner_one
SELECT last_value FROM s
RESET ROLE
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A revoked function runs through no definition.
CREATE SCHEMA own; SET search_path = own
CREATE ROLE revoked
GRANT ALL ON SCHEMA own TO revoked
CREATE TABLE hidden AS SELECT 42 AS a
CREATE FUNCTION peek(int, int) RETURNS int IMMUTABLE SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT a FROM hidden); END'
CREATE OPERATOR ### (FUNCTION = peek, LEFTARG = int, RIGHTARG = int)
SET ROLE revoked
CREATE AGGREGATE mine(int) (SFUNC = peek, STYPE = int, INITCOND = '0')
RESET ROLE
REVOKE ALL ON FUNCTION peek FROM PUBLIC
SET ROLE revoked
SELECT peek(1, 1)
SELECT mine(1)
CREATE TABLE t (a int CHECK (a ### a = 42))
INSERT INTO t VALUES (1)
CREATE TABLE parent (a int)
CREATE TABLE child () INHERITS (parent)
INSERT INTO child VALUES (1)
ALTER TABLE child ADD CHECK (peek(a, a) = 42) NOT VALID
UPDATE parent SET a = 2
RESET ROLE
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- Inner conditions, and those that cannot fail, come first.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE sales (id int PRIMARY KEY, amount int, total int, kind text, v text)
INSERT INTO sales VALUES (1, 0, 0, 'text', 'abc'), (2, 2, 10, 'number', '7')
CREATE VIEW prices AS SELECT id, total / amount AS price FROM sales WHERE amount <> 0
SELECT * FROM prices WHERE price > 1
WITH numbers AS (SELECT v FROM sales WHERE v ~ '^[0-9]+$') SELECT * FROM numbers WHERE v::int > 1
SELECT v FROM sales WHERE kind = 'number' GROUP BY v HAVING v::int > 1
SELECT id FROM sales WHERE v::int > 1 AND kind = 'number'
DELETE FROM prices WHERE price > 1 RETURNING id
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A key is computed only for the rows that its guard admits.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE o (id int PRIMARY KEY, name text)
INSERT INTO o VALUES (1, 'a')
CREATE TABLE kv (id int PRIMARY KEY, kind text, v text)
INSERT INTO kv VALUES (1, 'number', '1'), (2, 'text', 'abc')
CREATE FUNCTION find(x text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT id FROM o WHERE x ~ '^[0-9]+$' AND id = x::int); END $$
SELECT find('a')
SELECT id, (SELECT name FROM o WHERE kv.kind = 'number' AND o.id = kv.v::int) FROM kv ORDER BY 1
SELECT id FROM kv WHERE EXISTS (SELECT FROM o WHERE kv.kind = 'number' AND o.id = kv.v::int)
SELECT v::int FROM kv JOIN o USING (id) ORDER BY 1 LIMIT 1
SELECT min(v::int) FROM kv JOIN o USING (id)
SELECT kv.id, name FROM kv LEFT JOIN o ON kv.kind = 'number' AND o.id = CASE kv.kind WHEN 'number' THEN kv.v::int END ORDER BY 1
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A recursion ends with the last row that is needed.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE edge (a int, b int)
INSERT INTO edge VALUES (1, 2), (2, 3), (3, 1)
SET statement_timeout = '2s'
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT b FROM edge, r WHERE a = n) SELECT n FROM r WHERE n = 3 LIMIT 1
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT b FROM edge, r WHERE a = n) SELECT EXISTS (SELECT FROM r WHERE n = 3)
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- The components of aggregates and operators, and the functions of comparisons, get the collation.
CREATE TABLE words (v text COLLATE "en-x-icu"); INSERT INTO words VALUES ('a'), ('Z')
CREATE FUNCTION later(a text, b text) RETURNS text STRICT LANGUAGE plpgsql AS 'BEGIN RETURN greatest(a, b); END'
CREATE AGGREGATE latest(text) (SFUNC = later, STYPE = text); CREATE OPERATOR ### (FUNCTION = later, LEFTARG = text, RIGHTARG = text)
SELECT latest(v) FROM words
SELECT v ### 'c', text_lt(v, 'c'), width_bucket(v, ARRAY['a', 'c', 'y']) FROM words WHERE v = 'Z'
-- The digits of a POSIX zone without a colon are hours.
SELECT timestamptz '2020-07-01 12:00Z' AT TIME ZONE '+0530'
SELECT timestamptz '2020-07-01 12:00Z' AT TIME ZONE '+005'
-- The highest page ends a range of ctid for every kind of key.
CREATE TABLE by_uuid (id uuid PRIMARY KEY); INSERT INTO by_uuid SELECT md5(g::text)::uuid FROM generate_series(1, 50) g
CREATE TABLE by_int (id int PRIMARY KEY); INSERT INTO by_int VALUES (-2147483648), (0), (2147483647)
SELECT count(*) FROM by_uuid WHERE ctid BETWEEN '(0,0)' AND '(1000,0)' OR ctid BETWEEN '(1000,0)' AND '(4294967295,0)'
SELECT count(*), count(*) FILTER (WHERE ctid >= '(4294967295,0)') FROM by_int WHERE '(4294967295,0)' > ctid
-- A function needs the privileges for its tables only when a row calls it.
CREATE TABLE closed AS SELECT 1 AS n; CREATE TABLE open AS SELECT 1 AS n; GRANT SELECT ON open TO revoked
CREATE FUNCTION peek() RETURNS int STABLE LANGUAGE sql AS 'SELECT n FROM closed'
SET ROLE revoked
SELECT peek() FROM open WHERE n = 2
SELECT peek() FROM open WHERE n = 1
RESET ROLE
-- IN compares dates with timestamps, and NOT IN negates `=`, whatever `<>` means.
SELECT date '2020-01-02' IN (SELECT timestamp '2020-01-02'), timestamp '2020-01-02 01:00' IN (SELECT date '2020-01-02'), date '2020-01-02' < ALL (SELECT timestamptz '2020-01-03')
CREATE FUNCTION always(varchar, varchar) RETURNS bool RETURN true; CREATE OPERATOR <> (FUNCTION = always, LEFTARG = varchar, RIGHTARG = varchar)
SELECT 'a'::varchar NOT IN (SELECT 'a'::varchar)
-- A later condition excludes the row on which an earlier one fails.
CREATE TABLE mixed (id int PRIMARY KEY, t text, k text, d int); INSERT INTO mixed VALUES (1, '1', 'num', 0), (2, 'x', 'str', 1), (3, '7', 'num', 2)
SELECT id FROM (SELECT * FROM mixed WHERE t::int > 0) s WHERE left(k, 1) = 'n' ORDER BY 1
SELECT a.id FROM mixed a JOIN mixed b ON a.id = b.id AND 100 / a.d * 2 > 0 WHERE a.d::bool ORDER BY 1
SELECT id FROM mixed WHERE t::int > 0 AND left(k, 1) = 's'
-- A rewrite runs checks as the current role.
CREATE TABLE owned AS SELECT 1 AS v; ALTER TABLE owned OWNER TO revoked
CREATE FUNCTION limited(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM closed) > 0; END'
ALTER TABLE owned ADD CHECK (limited(v))
ALTER TABLE owned ALTER v TYPE int USING v + 1, ADD r float DEFAULT random() CHECK (limited(1))
ALTER TABLE owned ADD q float DEFAULT random() CHECK (limited(1))
-- The checks of one write precede the cascades of the next, also if a third table has a trigger.
CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE); INSERT INTO tree VALUES (1)
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'; CREATE TRIGGER pass BEFORE INSERT ON open FOR EACH ROW EXECUTE FUNCTION pass()
WITH o AS (INSERT INTO open VALUES (2)), d AS (DELETE FROM tree) INSERT INTO tree VALUES (2, 1)
-- A string constant that looks like syntax decides nothing.
CREATE SCHEMA own; SET search_path = own
CREATE TABLE t (a text)
CREATE FUNCTION label(t) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN $1.a; END'
CREATE VIEW matching AS SELECT label(t) FROM t WHERE a ~ '^(a|b).*'
ALTER TABLE t ADD COLUMN b int
CREATE TABLE ranges (a text) PARTITION BY RANGE ((a || ' COLLATE '))
CREATE TABLE bytes (a text) PARTITION BY RANGE ((lower(a COLLATE "C")))
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- EXPLAIN prints expressions as definitions do.
CREATE SCHEMA own; SET search_path = own
CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (x int, y int)
CREATE TABLE t (arr int[], a int, m mood, p pair)
CREATE FUNCTION odd(int, int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN true; END'
ANALYZE t
EXPLAIN (COSTS OFF) SELECT FROM t WHERE arr[1:2] = '{1}'
EXPLAIN (COSTS OFF) SELECT FROM t WHERE NULLIF(a, 1) IS NULL
EXPLAIN (COSTS OFF) SELECT FROM t WHERE m = 'sad' OR (p).y = -1
EXPLAIN (COSTS OFF) SELECT FROM t WHERE odd(a, 1)
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- A collation orders the texts within other values.
CREATE SCHEMA own; SET search_path = own
CREATE EXTENSION citext
CREATE TYPE person AS (n int, name text COLLATE "en-x-icu")
CREATE TABLE t (s text COLLATE "en-x-icu", p person)
INSERT INTO t SELECT s, (1, s)::person FROM unnest(ARRAY['a', 'é', 'Z', NULL]) s
INSERT INTO t VALUES ('none', NULL)
SELECT s FROM t ORDER BY p
SELECT s FROM t ORDER BY ARRAY[p] DESC
SELECT s FROM t WHERE p < (1, 'f')::person ORDER BY s
SELECT s FROM (SELECT s, (1, s) AS r FROM t OFFSET 0) x ORDER BY r
WITH RECURSIVE r (s) AS (SELECT s FROM t UNION ALL SELECT s FROM r WHERE false) SEARCH BREADTH FIRST BY s SET path SELECT s FROM r ORDER BY path
CREATE TABLE c AS SELECT s::citext COLLATE "en-x-icu" AS c FROM t
SELECT c FROM c ORDER BY c
SELECT min(c), max(c), count(*) FILTER (WHERE c >= 'z') FROM c
RESET ALL; SET client_min_messages = warning; DROP SCHEMA own CASCADE; RESET ALL
-- Zones keep their names and their last rules.
SELECT timestamptz '2020-07-01 12:00 EST5EDT' AT TIME ZONE 'UTC', timestamptz '2020-01-01 12:00 pst8pdt' AT TIME ZONE 'UTC'
SELECT count(DISTINCT (d AT TIME ZONE 'Africa/Casablanca') - (d AT TIME ZONE 'UTC')) FROM generate_series(timestamptz '2090-01-01Z', '2130-01-01Z', '240 hours') d
SELECT timestamptz '2200-07-01 12:00Z' AT TIME ZONE 'Australia/Sydney', timestamptz '2200-01-01 12:00Z' AT TIME ZONE 'Australia/Sydney'
SET timezone = 'utc-5:30'; SHOW timezone; SELECT to_char(timestamptz '2020-07-01 12:00Z', 'HH24:MI TZ'), timetz '12:00'; RESET timezone
-- information_schema lists the built-in functions.
SELECT routine_schema, routine_name, routine_type, data_type, routine_body, external_language, is_deterministic FROM information_schema.routines WHERE routine_name IN ('plainto_tsquery', 'bool_and', 'row_number') -- in any order
SELECT ordinal_position, parameter_mode, data_type FROM information_schema.parameters WHERE specific_name LIKE 'concat\_ws\_%' ORDER BY 1
