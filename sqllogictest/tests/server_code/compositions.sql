-- Aggregates
CREATE TABLE sale (id int PRIMARY KEY, shop text, amount int, note text)
INSERT INTO sale VALUES (1, 'a', 2, 'x'), (2, 'a', 3, NULL), (3, 'b', NULL, 'y'), (4, 'b', 5, 'z'), (5, 'c', NULL, NULL)
CREATE FUNCTION joined(text, text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT CASE WHEN $2 IS NULL THEN $1 WHEN $1 IS NULL THEN $2 ELSE $1 || ', ' || $2 END $$
CREATE AGGREGATE group_concat(text) (SFUNC = joined, STYPE = text)
CREATE AGGREGATE group_concat(text) (SFUNC = joined, STYPE = text)
CREATE AGGREGATE product(int) (SFUNC = int4mul, STYPE = int, INITCOND = '1')
CREATE AGGREGATE total (BASETYPE = int, SFUNC = int4pl, STYPE = int)
CREATE AGGREGATE tally(*) (SFUNC = int8inc, STYPE = bigint, INITCOND = 0)
CREATE AGGREGATE mean(int) (SFUNC = int4_avg_accum, STYPE = bigint[], FINALFUNC = int8_avg, INITCOND = '{0,0}')
SELECT shop, group_concat(note ORDER BY id DESC), product(amount), total(amount), tally(*), mean(amount) FROM sale GROUP BY shop ORDER BY shop
SELECT product(amount), total(amount), tally(*), group_concat(note) FROM sale WHERE false
SELECT group_concat(DISTINCT shop ORDER BY shop), total(amount) FILTER (WHERE id > 1) FROM sale
SELECT id, total(amount) OVER (ORDER BY id), product(amount) OVER (PARTITION BY shop), total(id) OVER (ORDER BY id ROWS 1 PRECEDING) FROM sale ORDER BY id
SELECT shop, total(id) FROM sale GROUP BY ROLLUP (shop) HAVING total(id) > 3 ORDER BY shop
SELECT id, (SELECT total(other.id) FROM sale other WHERE other.id < sale.id) FROM sale ORDER BY id
SELECT id FROM sale WHERE total(id) > 1
SELECT total(total(id)) FROM sale
SELECT id, total(amount) FROM sale
SELECT total(note) FROM sale
CREATE FUNCTION earlier(anyelement, anyelement) RETURNS anyelement LANGUAGE sql IMMUTABLE STRICT AS 'SELECT $1'
CREATE AGGREGATE first(anyelement) (SFUNC = earlier, STYPE = anyelement, PARALLEL = SAFE)
CREATE AGGREGATE gather(anycompatible) (SFUNC = array_append, STYPE = anycompatiblearray, INITCOND = '{}')
CREATE AGGREGATE flatten(anycompatiblearray) (SFUNC = array_cat, STYPE = anycompatiblearray)
SELECT first(note ORDER BY id DESC), first(amount ORDER BY id), gather(amount ORDER BY id), flatten(ARRAY[id, id] ORDER BY id) FROM sale
CREATE FUNCTION middle(numeric[]) RETURNS numeric LANGUAGE sql IMMUTABLE AS $$ SELECT avg(v) FROM (SELECT v FROM unnest($1) v ORDER BY 1 LIMIT 2 - cardinality($1) % 2 OFFSET (cardinality($1) - 1) / 2) half $$
CREATE AGGREGATE median(numeric) (SFUNC = array_append, STYPE = numeric[], FINALFUNC = middle, INITCOND = '{}')
SELECT median(id), median(id) FILTER (WHERE id < 5) FROM sale
CREATE FUNCTION weigh(state numeric, value int, weight int) RETURNS numeric LANGUAGE plpgsql AS $$ BEGIN RETURN state + 10 / value * weight; END $$
CREATE AGGREGATE weighed(int, int) (SFUNC = weigh, STYPE = numeric, INITCOND = 0)
SELECT weighed(id, 2) FROM sale
SELECT weighed(id - 3, 2) FROM sale
CREATE AGGREGATE wrong(int) (STYPE = int)
CREATE AGGREGATE wrong(int) (SFUNC = int4pl)
CREATE AGGREGATE wrong(int) (SFUNC = missing, STYPE = int)
CREATE AGGREGATE wrong(int) (SFUNC = int4eq, STYPE = int)
CREATE AGGREGATE wrong(int) (SFUNC = int4pl, STYPE = int, INITCOND = 'x')
CREATE AGGREGATE wrong(int) (SFUNC = int84pl, STYPE = bigint)
CREATE OR REPLACE AGGREGATE product(int) (SFUNC = int4mul, STYPE = int, INITCOND = '10')
CREATE VIEW by_shop AS SELECT shop, product(amount) FROM sale GROUP BY shop
ALTER AGGREGATE product(int) RENAME TO multiplied
SELECT * FROM by_shop ORDER BY shop
SELECT pg_get_viewdef('by_shop')
DROP AGGREGATE multiplied(int)
DROP FUNCTION multiplied(int)
DROP AGGREGATE joined(text, text)
DROP FUNCTION joined
COMMENT ON AGGREGATE total(int) IS 'adds'
SELECT proname, prokind, aggtransfn, aggfinalfn, aggtranstype::regtype, agginitval, obj_description(p.oid) FROM pg_aggregate JOIN pg_proc p ON p.oid = aggfnoid WHERE pronamespace = 'public'::regnamespace ORDER BY 1
BEGIN; SAVEPOINT s; DROP AGGREGATE total(int); ROLLBACK TO s; SELECT total(id) FROM sale; COMMIT
CREATE ROLE guest; GRANT SELECT ON sale TO guest; REVOKE EXECUTE ON FUNCTION total(int) FROM PUBLIC
SET ROLE guest
SELECT total(id) FROM sale
DROP AGGREGATE tally(*)
RESET ROLE
DROP AGGREGATE multiplied(int), tally(*) CASCADE
DROP AGGREGATE IF EXISTS tally(*)
DROP FUNCTION joined CASCADE
-- Operators
CREATE FUNCTION alike(a text, b text) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT lower(a) = lower(b)'
CREATE OPERATOR === (LEFTARG = text, RIGHTARG = text, FUNCTION = alike, COMMUTATOR = ===)
CREATE OPERATOR === (LEFTARG = text, RIGHTARG = text, FUNCTION = alike)
CREATE OPERATOR !! (RIGHTARG = bigint, PROCEDURE = factorial)
CREATE FUNCTION repeated(text, int) RETURNS text LANGUAGE sql IMMUTABLE RETURN repeat($1, $2)
CREATE OPERATOR * (LEFTARG = text, RIGHTARG = int, FUNCTION = repeated)
SELECT 'a' === 'A', 'a' === NULL, !! 5, shop * 3, id * 3, 'x' OPERATOR(public.===) 'y', 2 OPERATOR(pg_catalog.*) 2 FROM sale WHERE id = 1
SELECT id FROM sale WHERE shop === ANY (ARRAY['A', 'C'])  AND NOT shop === ALL (ARRAY['C']) ORDER BY id
SELECT 1 === 2
CREATE OPERATOR ## (LEFTARG = text, FUNCTION = alike)
CREATE OPERATOR ## (LEFTARG = text, RIGHTARG = text)
CREATE OPERATOR ## (LEFTARG = int, RIGHTARG = int, FUNCTION = alike)
CREATE TABLE tag (name text CHECK (NOT name === 'none'))
CREATE INDEX ON tag ((name * 2))
INSERT INTO tag VALUES ('NONE')
CREATE VIEW in_a AS SELECT id FROM sale WHERE shop === 'A'
SELECT pg_get_viewdef('in_a'), pg_get_indexdef('tag_expr_idx'::regclass), pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'tag'::regclass
SELECT oprname, oprkind, oprleft::regtype, oprright::regtype, oprresult::regtype, oprcode, oprcom = oid FROM pg_operator WHERE oprnamespace = 'public'::regnamespace ORDER BY oprcode::text
CREATE SCHEMA apart; ALTER OPERATOR === (text, text) SET SCHEMA apart
SELECT 'a' === 'A'
SELECT * FROM in_a ORDER BY id
DROP OPERATOR apart.=== (text, text)
DROP FUNCTION repeated
DROP OPERATOR !! (NONE, bigint)
DROP OPERATOR !! (NONE, bigint)
DROP FUNCTION alike CASCADE -- by code
INSERT INTO tag VALUES ('NONE')
-- Casts
CREATE TYPE mood AS ENUM ('sad', 'glad')
CREATE TABLE day (mood mood, flag bool)
INSERT INTO day VALUES ('sad'::varchar)
CREATE CAST (varchar AS mood) WITH INOUT AS IMPLICIT
CREATE CAST (varchar AS mood) WITH INOUT
INSERT INTO day VALUES ('sad'::varchar)
SELECT * FROM day WHERE mood = 'sad'::varchar::mood
CREATE FUNCTION rank_of(mood) RETURNS int LANGUAGE sql IMMUTABLE AS $$ SELECT CASE $1 WHEN 'sad' THEN 0 ELSE 1 END $$
CREATE CAST (mood AS int) WITH FUNCTION rank_of(mood)
SELECT mood::int, CAST('glad'::mood AS int) FROM day
SELECT mood + 1 FROM day
CREATE FUNCTION is_set(smallint) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 <> 0'
CREATE CAST (smallint AS bool) WITH FUNCTION is_set(smallint) AS ASSIGNMENT
UPDATE day SET flag = 2::smallint RETURNING *
CREATE CAST (mood AS bigint) WITH FUNCTION rank_of(mood)
CREATE CAST (int AS bigint) WITH INOUT
CREATE VIEW ranks AS SELECT mood::int AS rank FROM day
SELECT * FROM ranks; DROP VIEW ranks
SELECT castsource::regtype::text, casttarget::regtype, castfunc::regproc, castcontext, castmethod FROM pg_cast WHERE oid > 16383 ORDER BY 1
DROP FUNCTION rank_of
DROP CAST (mood AS int)
DROP CAST (mood AS int)
DROP CAST IF EXISTS (mood AS text)
SELECT mood::int FROM day
