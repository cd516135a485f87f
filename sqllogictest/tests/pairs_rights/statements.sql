-- One script a line. Each runs under both roles.

-- Changes that reach the tables of another owner
ALTER TABLE parent ADD hidden text
ALTER TABLE parent ADD n int
ALTER TABLE parent DROP b
ALTER TABLE parent RENAME b TO n
ALTER TABLE parent ALTER b TYPE bigint
ALTER TABLE parent ALTER b SET DEFAULT 2
ALTER TABLE parent ALTER b DROP DEFAULT
ALTER TABLE parent ALTER b SET NOT NULL
ALTER TABLE parent ALTER b DROP NOT NULL
ALTER TABLE parent ALTER b SET STATISTICS 5
ALTER TABLE parent ADD CHECK (b > 0)
ALTER TABLE parent ADD CHECK (b > 0) NO INHERIT
ALTER TABLE parent DROP CONSTRAINT c
ALTER TABLE parent RENAME CONSTRAINT c TO n
ALTER TABLE parent VALIDATE CONSTRAINT later
ALTER TABLE parent ADD PRIMARY KEY (a)
ALTER TABLE parent ADD UNIQUE (a)
ALTER TABLE parent RENAME TO n
ALTER TABLE ONLY parent DROP b
ALTER TABLE ONLY parent ALTER b SET DEFAULT 2
ALTER TABLE ONLY parent DROP CONSTRAINT c
ALTER TABLE whole ADD n int
ALTER TABLE whole DROP v
ALTER TABLE whole ALTER v TYPE text
ALTER TABLE whole ADD CHECK (v > 0)
ALTER TABLE whole DROP CONSTRAINT c
ALTER TABLE whole ADD PRIMARY KEY (k)
ALTER TABLE whole ADD UNIQUE (k)
ALTER TABLE whole ADD FOREIGN KEY (v) REFERENCES t
ALTER TABLE whole DETACH PARTITION part
ALTER TABLE whole DISABLE TRIGGER USER
ALTER TYPE pair ADD ATTRIBUTE n int CASCADE
ALTER TYPE pair DROP ATTRIBUTE b CASCADE
ALTER TYPE pair ALTER ATTRIBUTE b TYPE text CASCADE
ALTER TYPE pair RENAME ATTRIBUTE b TO n CASCADE
CREATE INDEX ON whole (v)
TRUNCATE parent, whole
DROP TABLE parent, whole CASCADE
DROP TYPE pair CASCADE
ALTER TABLE plain ADD FOREIGN KEY (v) REFERENCES secret
CREATE SEQUENCE n OWNED BY secret.id

-- CREATE on a schema
ALTER TABLE frozen.own ADD UNIQUE (a)
ALTER TABLE frozen.own ADD n int PRIMARY KEY
ALTER TABLE frozen.own ADD n serial
ALTER TABLE frozen.own ADD CHECK (a > 0), ALTER a TYPE bigint
ALTER TABLE frozen.own ALTER a ADD GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME frozen.n)
SET ROLE lacking; CREATE TABLE n (a int GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME frozen.n))
RESET ROLE; ALTER TABLE part SET SCHEMA frozen; SET ROLE lacking; CREATE INDEX ON whole (v)

-- USAGE of a type, and of its schema
CREATE TABLE n (a private)
CREATE TABLE n (a private[])
ALTER TABLE plain ADD n private
ALTER TABLE plain ALTER v TYPE private USING NULL
CREATE DOMAIN n private
CREATE TYPE n AS (a private)
CREATE VIEW n AS SELECT NULL::private
CREATE TABLE n AS SELECT NULL::private
CREATE FUNCTION n(private) RETURNS int LANGUAGE sql AS 'SELECT 1'
PREPARE p (private) AS SELECT 1
DO $$ DECLARE n private; BEGIN END $$
SELECT * FROM json_to_record('{}') r (a private)
CREATE TABLE n (a closed.number)
CREATE TABLE n (a closed.number[])
ALTER TABLE plain ADD n closed.number
ALTER TABLE plain ALTER v TYPE closed.number USING NULL
CREATE DOMAIN n closed.number
CREATE TYPE n AS (a closed.number)
CREATE VIEW n AS SELECT NULL::closed.number
CREATE TABLE n AS SELECT NULL::closed.number
CREATE FUNCTION n(closed.number) RETURNS int LANGUAGE sql AS 'SELECT 1'
PREPARE p (closed.number) AS SELECT 1
DO $$ DECLARE n closed.number; BEGIN END $$
SELECT * FROM json_to_record('{}') r (a closed.number)
CREATE TABLE n OF closed.pair
CREATE TABLE n OF private_pair
CREATE TABLE n (LIKE closed.t)
CREATE TABLE n (a text COLLATE closed.bytes)
CREATE TABLE n (a closed.hstore)
CREATE COLLATION n FROM closed.bytes
ALTER TYPE closed.own ADD VALUE 'b'
ALTER TYPE closed.pair ADD ATTRIBUTE n int
COMMENT ON TYPE closed.own IS 'a'
GRANT USAGE ON TYPE closed.own TO keeper
DROP TYPE IF EXISTS closed.own
DROP COLLATION closed.bytes
DO $$ DECLARE n closed.t%ROWTYPE; BEGIN END $$

-- Names in a schema
SELECT closed.number '1'
SELECT NULL::closed.t
SELECT * FROM closed.each('a=>b')
SELECT 'a=>b' OPERATOR(closed.?) 'a'
SELECT * FROM closed.missing
PREPARE p AS SELECT * FROM closed.t
SELECT 'closed.t'::text::regclass
SELECT '{closed.t}'::regclass[]
SELECT 'closed.number[]'::regtype
SELECT 'closed.f'::regproc
SELECT 'closed.f()'::regprocedure
SELECT 'closed.bytes'::regcollation
SELECT 'closed'::regnamespace
SELECT to_regclass('closed.missing')
SELECT to_regtype('closed.number')
SELECT nextval('closed.t_id_seq') > 0
SELECT pg_get_serial_sequence('closed.t', 'id')
SELECT has_table_privilege('closed.t', 'SELECT')
SELECT has_function_privilege('closed.f()', 'EXECUTE')
SELECT has_type_privilege('closed.number', 'USAGE')
SET LOCAL search_path = closed; SELECT 1::number

-- Stored definitions need no USAGE
SELECT * FROM opened
INSERT INTO filled (n) VALUES (1); SELECT n, source FROM filled
COPY filled (n) FROM STDIN
CREATE TABLE n (LIKE filled INCLUDING ALL)
SELECT pg_get_viewdef('opened') LIKE '%closed.t%'

-- Columns and sequences
INSERT INTO partly VALUES (1, 1) ON CONFLICT ON CONSTRAINT partly_pkey DO NOTHING
INSERT INTO partly VALUES (1, 1) ON CONFLICT ON CONSTRAINT partly_pkey DO UPDATE SET shown = 2
INSERT INTO partly VALUES (1, 1) ON CONFLICT ON CONSTRAINT partly_shown_key DO NOTHING
INSERT INTO partly VALUES (1, 1) ON CONFLICT (hidden) DO NOTHING
INSERT INTO partly VALUES (1, 1) ON CONFLICT DO NOTHING
SELECT to_jsonb(p) FROM partly p
SELECT (p).shown FROM partly p
SELECT shown FROM partly NATURAL JOIN (SELECT 1 AS hidden) s
UPDATE partly SET shown = 2 RETURNING *
COPY partly TO STDOUT
SELECT setval('counter', 5)
SELECT last_value FROM counter
SELECT last_value FROM pg_sequences WHERE sequencename = 'counter'

-- What information_schema lists
SELECT table_name, view_definition IS NULL FROM information_schema.views WHERE table_schema = 'public'
SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'
SELECT sequence_name FROM information_schema.sequences WHERE sequence_schema = 'public'
SELECT table_name, constraint_type FROM information_schema.table_constraints WHERE table_schema = 'public'
SELECT table_name, column_name FROM information_schema.key_column_usage WHERE table_schema = 'public'
SELECT constraint_name FROM information_schema.referential_constraints WHERE constraint_schema = 'public'
SELECT table_name, column_name FROM information_schema.constraint_column_usage WHERE table_schema = 'public'
SELECT table_name, constraint_name FROM information_schema.constraint_table_usage WHERE table_schema = 'public'
SELECT count(DISTINCT constraint_name) FROM information_schema.check_constraints WHERE constraint_schema = 'public'
SELECT domain_name FROM information_schema.domains WHERE domain_schema = 'public'
SELECT domain_name FROM information_schema.domain_constraints WHERE domain_schema = 'public'
SELECT table_name, column_name FROM information_schema.column_domain_usage WHERE table_name = 'filled'
SELECT udt_name, attribute_name FROM information_schema.attributes WHERE udt_schema = 'public'
SELECT view_name, table_name FROM information_schema.view_table_usage WHERE view_schema = 'public'
