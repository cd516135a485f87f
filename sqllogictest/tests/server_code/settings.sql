SET standard_conforming_strings = off
SELECT 'a\nb', 'a\\b', 'it\'s', E'a\tb'
SET escape_string_warning = off; SET backslash_quote = off
SELECT 'a\\', E'b\\'
SELECT 'it\'s'
RESET standard_conforming_strings
SELECT E'it\'s'
SELECT 'ends in \'
RESET ALL; SET TimeZone = 'UTC'
SELECT timestamptz '2010-07-01 12:00 MSK', timestamptz '2012-07-01 12:00 MSK', timestamptz '2020-07-01 12:00 MSK', timestamptz '2010-01-01 12:00 VET', timetz '12:00 MSK'
SELECT t AT TIME ZONE 'MSK', t::timestamp AT TIME ZONE 'MSK', t AT TIME ZONE 'CLT' FROM generate_series(timestamptz '2009-01-01', '2016-01-01', '6 months') t
CREATE UNLOGGED TABLE t (id serial PRIMARY KEY, name varchar(9) DEFAULT 'x' CHECK (lower(name) <> 'year'), at timestamp CHECK (at > '2000-01-01'), size float8 CHECK (size > 0))
CREATE INDEX ON t (lower(name)) WHERE id > 0; CREATE VIEW v AS SELECT name, count(*) FROM t WHERE true GROUP BY name; CREATE FUNCTION f(value text) RETURNS timestamptz LANGUAGE sql AS 'select now()'
SET quote_all_identifiers = on
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY conname
SELECT pg_get_indexdef('t_lower_idx'::regclass), pg_get_viewdef('v'), pg_get_functiondef('f'::regproc), pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adnum = 2
RESET ALL; CREATE UNLOGGED SEQUENCE s; CREATE SEQUENCE r; SELECT relname, relpersistence FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1
ALTER SEQUENCE s SET LOGGED; ALTER SEQUENCE r SET UNLOGGED; ALTER TABLE t SET LOGGED; SELECT relname, relpersistence FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1
ALTER TABLE t ALTER name SET STORAGE MAIN, ALTER name SET COMPRESSION pglz; CREATE TABLE a (LIKE t INCLUDING STORAGE); CREATE TABLE b (LIKE t INCLUDING COMPRESSION)
SELECT attstorage, attcompression FROM pg_attribute WHERE attrelid IN ('a'::regclass, 'b'::regclass) AND attname = 'name' ORDER BY attrelid
INSERT INTO t (name) VALUES ('a'), ('b'); DO 'BEGIN END'; SET plpgsql.variable_conflict = use_column
DO $$DECLARE id int := 7; BEGIN RAISE NOTICE '%', (SELECT max(id) FROM t); END$$
SET plpgsql.variable_conflict = use_variable
DO $$DECLARE id int := 7; BEGIN RAISE NOTICE '%', (SELECT max(id) FROM t); END$$
SET plpgsql.variable_conflict = neither
SET plpgsql.extra_warnings = 'all'; SET plpgsql.print_strict_params = on
CREATE FUNCTION sloppy(x int) RETURNS int LANGUAGE plpgsql AS $$DECLARE x int; r t; BEGIN SELECT id, name INTO x FROM t ORDER BY 1; SELECT 1 INTO r; RETURN x; END$$
SELECT sloppy(0)
SET plpgsql.extra_errors = 'too_many_rows'
SELECT sloppy(0)
DO $$DECLARE w text := 'it''s'; n int; BEGIN SELECT 1 INTO STRICT n FROM t WHERE id = n OR name = w; EXCEPTION WHEN others THEN GET STACKED DIAGNOSTICS w = PG_EXCEPTION_DETAIL; RAISE NOTICE '%', w; END$$
DO $$DECLARE w text; BEGIN EXECUTE 'SELECT name FROM t WHERE id > $1' INTO STRICT w USING 0; EXCEPTION WHEN others THEN GET STACKED DIAGNOSTICS w = PG_EXCEPTION_DETAIL; RAISE NOTICE '%', w; END$$
