-- An audit trigger records the client's text, and sets fields by name.
CREATE EXTENSION hstore
CREATE DOMAIN positive AS int CHECK (VALUE > 0)
CREATE TABLE item (id positive PRIMARY KEY, name varchar(4), code char(3), seen date)
CREATE TABLE audit (n serial, changed hstore, query text, xact xid8)
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO audit (changed, query, xact) VALUES (hstore(NEW.*) - coalesce(hstore(OLD.*), ''), current_query(), pg_current_xact_id()); RETURN NULL; END $$
CREATE FUNCTION set_field() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW #= hstore(TG_ARGV[0], TG_ARGV[1]); END $$
CREATE TRIGGER audit AFTER INSERT OR UPDATE ON item FOR EACH ROW EXECUTE FUNCTION audit()
CREATE TRIGGER stamp BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION set_field('seen', '2020-02-03')
INSERT INTO item VALUES (1, 'a', 'x');
SET pontoon.force_replay = on
BEGIN
UPDATE item SET name = 'b'; SELECT current_query();
UPDATE item SET name = 'c'
COMMIT
RESET pontoon.force_replay
SELECT changed, query, rank() OVER (ORDER BY xact) FROM audit ORDER BY n
SELECT populate_record(NULL::item, 'id=>2, code=>y, other=>1'), populate_record(item, NULL), item #= 'name=>NULL' FROM item
SELECT populate_record(NULL::item, 'id=>0')
SELECT populate_record(NULL::item, 'id=>1, name=>longer')
SELECT populate_record(NULL::item, 'id=>1, seen=>never')
SELECT populate_record(1, 'id=>1')
DO $$ DECLARE r record; BEGIN SELECT 1 AS a, 'x' AS b INTO r; r := r #= 'a=>7'; RAISE NOTICE '% %', r, r.a + 1; END $$
SELECT '42'::xid8, '0x10'::xid8, '010'::xid8, '-1'::xid8, 'none'::xid8, '4294967298'::xid8::xid, '9'::xid8 < '10', xid8send('1')
SELECT min(x), max(x), count(DISTINCT x) FROM unnest('{3,10,3}'::xid8[]) x
SELECT pg_current_xact_id()::text::bigint = txid_current(), pg_stat_clear_snapshot()
CREATE AGGREGATE latest(timestamptz) (SFUNC = timestamptz_larger, STYPE = timestamptz)
SELECT latest(x) = '2021-01-01' FROM unnest('{2020-01-01,2021-01-01,NULL}'::timestamptz[]) x
-- The name of a type as a function
CREATE TYPE mood AS ENUM ('fine')
SELECT hstore('a=>1') = hstore('a', '1'), hstore(''), mood('fine'), public.mood('fine'::text), pg_typeof(mood('fine')), positive(2)
SELECT positive(0)
SELECT item('(1,a,b,)') -- by code
CREATE VIEW converted AS SELECT hstore('a=>1'), mood('fine'), positive(2)
ALTER TYPE mood RENAME VALUE 'fine' TO 'good'; ALTER TYPE mood RENAME TO temper
SELECT hstore, mood, pg_typeof(mood), positive FROM converted
DROP TYPE temper -- by code
-- VARIADIC with a computed array
CREATE TABLE list (words text[], numbers int[], path text[], CHECK (concat_ws(',', VARIADIC words) <> 'no'))
INSERT INTO list VALUES ('{a,b}', '{{1,NULL},{3,4}}', '{a,b}'), (NULL, NULL, NULL), ('{}', '{}', '{}')
INSERT INTO list VALUES ('{no}')
SELECT concat(VARIADIC numbers), concat_ws('-', VARIADIC words), num_nulls(VARIADIC numbers), json_build_array(VARIADIC numbers), jsonb_build_object(VARIADIC words) FROM list -- in any order
SELECT jsonb_extract_path('{"a": {"b": 1}}', VARIADIC path), json_extract_path_text('{"a": {"b": 1}}', VARIADIC path), jsonb_delete('{"a": 1, "c": 2}', VARIADIC path) FROM list -- in any order
SELECT format('plain', VARIADIC words) FROM list
SELECT format('%s and %L', VARIADIC words) FROM list WHERE words = '{a,b}'
SELECT format('%s', VARIADIC words) FROM list WHERE words IS NULL
SELECT concat(VARIADIC 1)
SELECT concat(VARIADIC ARRAY(SELECT 'list'::regclass)), concat(VARIADIC ARRAY[words, words]) FROM list WHERE words = '{a,b}'
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'list'::regclass
CREATE INDEX ON list ((jsonb_extract_path_text('{"a": 1}', VARIADIC path)))
CREATE INDEX ON list (concat(VARIADIC path))
CREATE VIEW joined AS SELECT concat_ws('-', VARIADIC words) AS line FROM list
ALTER TABLE list RENAME words TO parts
SELECT * FROM joined -- in any order
INSERT INTO list VALUES ('{no}')
-- Slices
DO $$ DECLARE a int[] := '{1,2,3,4}'; i int := 2; BEGIN a[i:i + 1] := '{8,9}'; a[:1] := ARRAY[0.4]; a[4:] := '{7}'; a[6:7] := '{5,6}'; RAISE NOTICE '%', a; END $$
DO $$ DECLARE a int[] := '{{1,2},{3,4}}'; b text[]; l list; BEGIN a[2][2:2] := '{8,9}'; b[0:1] := '{x,y}'; l.parts[1:2] := b; b[0:1] := NULL; RAISE NOTICE '% % %', a, b, l; END $$
DO $$ DECLARE a int[]; BEGIN a[:2] := '{1,2}'; END $$
DO $$ DECLARE a int[] := '{1}'; BEGIN a[1:3] := '{1,2}'; END $$
DO $$ DECLARE a int[] := '{1}'; BEGIN a[1:NULL] := '{1}'; END $$
DO $$ DECLARE a int; BEGIN a[1:1] := 1; END $$
DO $$ DECLARE a int[]; BEGIN a[] := 1; END $$ -- by code
-- The row types of catalogs
DO $$ DECLARE r pg_class%ROWTYPE; n pg_catalog.pg_class.relname%TYPE; BEGIN SELECT * INTO r FROM pg_class WHERE relname = 'item'; n := r.relname; RAISE NOTICE '% % %', n, r.relnatts, pg_typeof(r); END $$
DO $$ DECLARE c information_schema.columns; names information_schema.columns.column_name%TYPE; BEGIN FOR c IN SELECT * FROM information_schema.columns WHERE table_name = 'item' ORDER BY ordinal_position LOOP names := c.column_name; RAISE NOTICE '%', names; END LOOP; END $$
CREATE FUNCTION sessions() RETURNS SETOF pg_stat_activity LANGUAGE sql SECURITY DEFINER AS 'SELECT * FROM pg_stat_activity'
CREATE FUNCTION kind(pg_class) RETURNS text LANGUAGE sql AS 'SELECT $1.relkind::text'
CREATE FUNCTION schemas() RETURNS pg_namespace[] LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT array_agg(n) FROM pg_namespace n WHERE nspname = 'public'); END $$
CREATE VIEW own_session AS SELECT state FROM sessions() WHERE pid = pg_backend_pid()
SELECT *, pg_typeof(s) FROM own_session s
SELECT kind(c), c.kind, pg_typeof(c), pg_typeof(ARRAY[c]) FROM pg_class c WHERE relname = 'item'
SELECT (schemas())[1].nspname, 'pg_class'::regtype::oid, 'pg_type[]'::regtype, (NULL::pg_roles).rolname
SELECT oid::regprocedure, pg_get_function_result(oid) FROM pg_proc WHERE proname IN ('sessions', 'kind', 'schemas') ORDER BY proname
SELECT t.typname, t.typtype, a.typname, a.typelem = t.oid FROM pg_class c JOIN pg_type t ON t.oid = reltype AND typrelid = c.oid JOIN pg_type a ON a.oid = t.typarray WHERE relname IN ('pg_class', 'pg_index', 'tables') ORDER BY 1
CREATE TABLE kept AS SELECT n FROM pg_namespace n WHERE nspname = 'public'
SELECT (n).nspname, to_jsonb(n) ->> 'nspname' FROM kept
DROP TYPE pg_class -- by code
-- A column definition list in ROWS FROM
CREATE FUNCTION pairs() RETURNS SETOF record LANGUAGE sql AS $$ VALUES (1, 'a'), (2, 'b') $$
SELECT * FROM ROWS FROM (jsonb_to_recordset('[{"a": 5}, {"a": 6}]') AS (a int)) WITH ORDINALITY AS r (value, place)
SELECT * FROM ROWS FROM (pairs() AS (n int, t text), generate_series(1, 3), json_to_record('{"a": 1}') AS (a int)) WITH ORDINALITY -- in any order
SELECT * FROM pairs() WITH ORDINALITY AS r (n int, t text)
CREATE VIEW numbered AS SELECT r.* FROM ROWS FROM (pairs() AS (n int, t text)) WITH ORDINALITY r
SELECT * FROM numbered
SELECT * FROM jsonb_populate_recordset(NULL::record, '[{"a": 1}, {"b": "x"}]') AS (a int, b text)
SELECT * FROM json_populate_record(NULL::record, '{"a": 1}') AS r (a int)
-- An upsert through a view with a CHECK OPTION
CREATE TABLE stock (id int PRIMARY KEY, amount int, twice int GENERATED ALWAYS AS (amount * 2) STORED)
CREATE VIEW available AS SELECT * FROM stock WHERE twice > 0 WITH CHECK OPTION
INSERT INTO available VALUES (1, 5) ON CONFLICT DO NOTHING
INSERT INTO available VALUES (1, -5) ON CONFLICT DO NOTHING
INSERT INTO available VALUES (2, -5) ON CONFLICT DO NOTHING
INSERT INTO available VALUES (1, -2), (3, 1) ON CONFLICT (id) DO UPDATE SET amount = available.amount + excluded.amount RETURNING *
INSERT INTO available VALUES (1, -3) ON CONFLICT (id) DO UPDATE SET amount = available.amount + excluded.amount
SELECT * FROM stock ORDER BY id
-- Volatile calls run from left to right
CREATE SEQUENCE step
CREATE FUNCTION step_plpgsql() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('step'); END $$
CREATE FUNCTION step_query() RETURNS bigint LANGUAGE sql AS $$ SELECT nextval('step') FROM stock WHERE id = 1 $$
CREATE FUNCTION doubled(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT $1 + $1'
SELECT step_plpgsql(), step_query(), nextval('step'), doubled(nextval('step')), doubled(step_plpgsql()), step_query()
SELECT nextval('step'), step_query(), doubled(nextval('step')) FROM generate_series(1, 2)
SELECT step_plpgsql(), (SELECT step_plpgsql()), (SELECT nextval('step') + n * 0), step_plpgsql() FROM generate_series(1, 2) n
-- Parentheses and an alias do not keep a star from expanding
SELECT (s.*) AS ignored, ((s).*), s.* also FROM stock s ORDER BY 1
SELECT v.*, ROW((s.*), 1) FROM stock s, LATERAL (VALUES (s.*), (0, 0, 0)) v ORDER BY s.id, 1
SELECT (s.*)::text, ROW((s.*)) IS DISTINCT FROM ROW(1, 3, 6) FROM stock s ORDER BY 1
CREATE VIEW starred AS SELECT (s.*) AS ignored FROM stock s
SELECT * FROM starred ORDER BY 1
SELECT pg_get_viewdef('starred')
-- A row that a trigger returns from a variable counts as replaced
CREATE TABLE ranged (id int) PARTITION BY RANGE (id)
CREATE TABLE ranged_high PARTITION OF ranged FOR VALUES FROM (5) TO (9)
CREATE FUNCTION same_row() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r record := NEW; BEGIN IF NEW.id = 0 THEN RETURN r; END IF; RETURN coalesce(NEW, OLD); END $$
CREATE TRIGGER same BEFORE INSERT ON ranged FOR EACH ROW EXECUTE FUNCTION same_row()
INSERT INTO ranged_high VALUES (0)
INSERT INTO ranged_high VALUES (1)
create domain days as date[]; create function spans(a int, b text[], out c date[]) language sql as 'select null::date[]'
select object_type, collection_type_identifier, data_type, dtd_identifier from information_schema.element_types where object_name ~ '^(days|spans_[0-9]+|pg_proc)$' order by 1, 2
select grantee, object_type, privilege_type from information_schema.usage_privileges where object_name = 'C'
