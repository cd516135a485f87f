-- An object of every kind, created in an order that differs from one that loads. Needs the roles ann and "Bob".
CREATE SCHEMA "A b" AUTHORIZATION ann;
CREATE SCHEMA ext;
COMMENT ON SCHEMA "A b" IS 'it''s a \ schema';
COMMENT ON SCHEMA public IS NULL;
REVOKE USAGE ON SCHEMA public FROM PUBLIC;
GRANT USAGE ON SCHEMA public, ext TO ann;
CREATE EXTENSION citext WITH SCHEMA ext;
CREATE EXTENSION btree_gist WITH SCHEMA ext;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION earthdistance CASCADE;
COMMENT ON EXTENSION citext IS 'no case';
CREATE COLLATION "A b".german (provider = icu, locale = 'de');
CREATE COLLATION bytes FROM "C";
COMMENT ON COLLATION bytes IS 'by bytes';

CREATE TYPE mood AS ENUM ('sad', 'it''s ok');
ALTER TYPE mood ADD VALUE 'grim' BEFORE 'sad';
CREATE TYPE nothing AS ENUM ();
REVOKE USAGE ON TYPE nothing FROM PUBLIC;
CREATE DOMAIN positive AS int NOT NULL DEFAULT 1 CHECK (VALUE > 0);
CREATE DOMAIN even AS positive;
ALTER DOMAIN even DROP DEFAULT;
CREATE FUNCTION is_even(even) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 % 2 = 0';
CREATE FUNCTION halves(int) RETURNS bool LANGUAGE sql IMMUTABLE RETURN $1 % 2 = 0;
ALTER DOMAIN even ADD CONSTRAINT by_two CHECK (halves(VALUE));
ALTER DOMAIN even ADD CONSTRAINT small CHECK (VALUE < 100) NOT VALID;
CREATE DOMAIN word AS varchar(9) COLLATE "A b".german;
COMMENT ON DOMAIN word IS 'a word';
CREATE TYPE address AS (town text COLLATE bytes, zip positive, moods mood[]);
COMMENT ON COLUMN address.zip IS 'five digits';
ALTER TYPE address OWNER TO ann;

CREATE FUNCTION rank_of(mood) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT length($1::text)';
CREATE CAST (mood AS int) WITH FUNCTION rank_of(mood) AS ASSIGNMENT;
COMMENT ON CAST (mood AS int) IS 'the rank';
CREATE CAST (address AS json) WITH INOUT;
CREATE FUNCTION plus(a int, b int DEFAULT 1) RETURNS int LANGUAGE sql IMMUTABLE STRICT
    SET search_path = '' AS $$SELECT a + b$$;
CREATE FUNCTION near(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT abs($1 - $2) < 2';
CREATE OPERATOR ~~~ (FUNCTION = near, LEFTARG = int, RIGHTARG = int, COMMUTATOR = ~~~);
CREATE OPERATOR "A b".!!! (FUNCTION = halves, RIGHTARG = int);
COMMENT ON OPERATOR "A b".!!! (NONE, int) IS 'even';
CREATE AGGREGATE total(int) (SFUNC = plus, STYPE = int, INITCOND = '0', COMBINEFUNC = plus,
    MSFUNC = int4pl, MINVFUNC = int4mi, MSTYPE = int, SORTOP = >, PARALLEL = safe);
CREATE AGGREGATE tally(*) (SFUNC = int8inc, STYPE = bigint, INITCOND = '0');
REVOKE ALL ON FUNCTION tally() FROM PUBLIC;
CREATE PROCEDURE twice(INOUT n int, OUT note text) LANGUAGE plpgsql AS 'BEGIN n := n * 2; END';
GRANT EXECUTE ON PROCEDURE twice TO "Bob";
CREATE FUNCTION fall(n int) RETURNS int LANGUAGE sql RETURN 0;
CREATE OR REPLACE FUNCTION fall(n int) RETURNS int LANGUAGE sql
    RETURN CASE WHEN n > 0 THEN fall(n - 1) ELSE 0 END;
CREATE TEXT SEARCH CONFIGURATION a_search (PARSER = default);
CREATE TEXT SEARCH DICTIONARY stems (TEMPLATE = snowball, language = 'german', stopwords = 'german');
ALTER TEXT SEARCH CONFIGURATION a_search ADD MAPPING FOR word, int WITH stems, simple;

CREATE UNLOGGED SEQUENCE down AS smallint INCREMENT -2 MINVALUE -90 CACHE 3 CYCLE;
ALTER SEQUENCE down OWNER TO ann;
CREATE TABLE "A b"."People" (
    id int GENERATED ALWAYS AS IDENTITY (START 5) PRIMARY KEY WITH (fillfactor = 70),
    gone int,
    n bigserial UNIQUE DEFERRABLE,
    mail ext.citext,
    name word,
    plain word COLLATE "C",
    home address,
    place earth,
    feels mood DEFAULT 'sad' CHECK (feels::int > 0),
    born timestamptz DEFAULT '2020-02-29 12:00+01',
    ticket int DEFAULT nextval('down'),
    bits bit varying,
    next int GENERATED ALWAYS AS (plus(id)) STORED,
    CONSTRAINT not_far CHECK (id ~~~ next)
) WITH (fillfactor = 80);
ALTER TABLE "A b"."People" DROP COLUMN gone, OWNER TO ann, ALTER mail SET STATISTICS 50,
    ALTER mail SET STORAGE MAIN, ALTER name SET (n_distinct = -1), CLUSTER ON "People_pkey",
    ADD CONSTRAINT old CHECK (id < 3) NOT VALID, REPLICA IDENTITY FULL;
CREATE FUNCTION greeting("A b"."People") RETURNS text LANGUAGE sql AS 'SELECT ''hi''';
CREATE FUNCTION head_count() RETURNS bigint LANGUAGE sql
    BEGIN ATOMIC SELECT count(*) FROM "A b"."People"; END;
ALTER TABLE "A b"."People" ADD COLUMN number bigint DEFAULT head_count();
CREATE INDEX by_words ON "A b"."People" USING gin (to_tsvector('a_search', name));
CREATE INDEX by_trigrams ON "A b"."People" USING gin (name gin_trgm_ops);
CREATE UNIQUE INDEX by_mail ON "A b"."People" (mail DESC) INCLUDE (n) WHERE feels <> 'sad';
COMMENT ON INDEX "A b".by_mail IS 'one each';
COMMENT ON CONSTRAINT "People_pkey" ON "A b"."People" IS 'the key';
COMMENT ON COLUMN "A b"."People".mail IS 'where to write';
COMMENT ON SEQUENCE "A b"."People_id_seq" IS 'numbers';
GRANT USAGE ON SEQUENCE "A b"."People_n_seq" TO "Bob";
GRANT SELECT ON "A b"."People" TO "Bob" WITH GRANT OPTION;
GRANT UPDATE (mail), INSERT (mail, name) ON "A b"."People" TO PUBLIC;
REVOKE TRUNCATE ON "A b"."People" FROM ann;
GRANT USAGE ON SCHEMA "A b" TO "Bob";
SET ROLE "Bob";
GRANT SELECT ON "A b"."People" TO pg_monitor;
RESET ROLE;
REVOKE USAGE ON SCHEMA "A b" FROM "Bob";

CREATE TABLE rooms (id int, during tsrange, keeper int REFERENCES "A b"."People" ON DELETE SET NULL,
    EXCLUDE USING gist (id WITH =, during WITH &&));
ALTER TABLE rooms ADD PRIMARY KEY (id), REPLICA IDENTITY USING INDEX rooms_pkey;
ALTER TABLE rooms ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY kept ON rooms AS RESTRICTIVE FOR UPDATE TO ann, "Bob"
    USING (keeper IN (SELECT id FROM "A b"."People" WHERE feels = 'sad')) WITH CHECK (halves(id));
COMMENT ON POLICY kept ON rooms IS 'only keepers';
CREATE TABLE addresses OF address (town NOT NULL DEFAULT 'Ulm');
CREATE UNLOGGED TABLE empty ();

CREATE TABLE things (id serial, label text DEFAULT 'thing' CHECK (label <> ''), size int NOT NULL,
    area int GENERATED ALWAYS AS (size * size) STORED, CHECK (size < 9) NO INHERIT);
CREATE TABLE labelled (label text);
ALTER TABLE things ADD CONSTRAINT few CHECK (id < 50) NOT VALID, ADD CHECK (halves(size));
CREATE TABLE boxes (depth int, area int, CONSTRAINT things_size_check1 CHECK (halves(size)))
    INHERITS (things, labelled);
ALTER TABLE ONLY labelled ALTER label SET DEFAULT 'other';
ALTER TABLE boxes ALTER label SET NOT NULL, ALTER id DROP DEFAULT;

CREATE TABLE events (at date, kind mood, room int REFERENCES rooms, note text CHECK (note <> ''),
    CHECK (halves(room)), PRIMARY KEY (at, kind)) PARTITION BY RANGE (at);
CREATE TABLE events_new PARTITION OF events FOR VALUES FROM ('2024-01-01') TO (MAXVALUE)
    PARTITION BY LIST (kind);
CREATE TABLE events_sad PARTITION OF events_new FOR VALUES IN ('sad');
CREATE TABLE events_rest PARTITION OF events_new DEFAULT;
CREATE TABLE archive (note text CONSTRAINT events_note_check CHECK (note <> ''),
    room int REFERENCES rooms CONSTRAINT events_room_check CHECK (halves(room)),
    kind mood NOT NULL, at date NOT NULL);
ALTER TABLE events ATTACH PARTITION archive FOR VALUES FROM (MINVALUE) TO ('2024-01-01');
ALTER INDEX archive_pkey RENAME TO old_key;
CREATE INDEX by_note ON events (lower(note));
CREATE INDEX half_done ON ONLY events (room);
ALTER TABLE events ADD UNIQUE (kind, at, room);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER stamp BEFORE UPDATE OF note ON events FOR EACH ROW WHEN (NEW.room > 0)
    EXECUTE FUNCTION stamp('a');
ALTER TABLE events_sad DISABLE TRIGGER stamp;
COMMENT ON TRIGGER stamp ON events IS 'marks changes';
CREATE CONSTRAINT TRIGGER late AFTER INSERT ON rooms DEFERRABLE FOR EACH ROW EXECUTE FUNCTION stamp();
ALTER TABLE rooms ENABLE ALWAYS TRIGGER late;

CREATE VIEW by_room AS SELECT id, keeper, total(id) FROM rooms GROUP BY id;
CREATE VIEW small_things WITH (security_barrier) AS SELECT id, label FROM things WHERE size < 3
    WITH LOCAL CHECK OPTION;
ALTER VIEW small_things ALTER label SET DEFAULT 'small';
CREATE TRIGGER instead INSTEAD OF DELETE ON small_things FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE VIEW circle_view AS SELECT 1 AS n;
CREATE FUNCTION circle_rows() RETURNS SETOF circle_view LANGUAGE sql AS 'SELECT 1';
CREATE OR REPLACE VIEW circle_view AS SELECT n FROM circle_rows();
CREATE MATERIALIZED VIEW sizes AS SELECT size FROM things;
CREATE VIEW of_sizes AS SELECT * FROM sizes;
CREATE MATERIALIZED VIEW largest WITH (fillfactor = 50) AS SELECT max(size) FROM of_sizes;
CREATE MATERIALIZED VIEW unfilled AS SELECT 1 AS n WITH NO DATA;
CREATE UNIQUE INDEX ON largest (max);
COMMENT ON MATERIALIZED VIEW largest IS 'one row';
CREATE TABLE counts (id int GENERATED BY DEFAULT AS IDENTITY UNIQUE, up int REFERENCES counts (id),
    at date, kind mood, FOREIGN KEY (at, kind) REFERENCES events);
ALTER SEQUENCE counts_id_seq AS bigint;
ALTER TABLE counts DISABLE TRIGGER ALL;
CREATE VIEW highest AS SELECT max(id) FROM counts;
CREATE TRIGGER take INSTEAD OF INSERT ON highest FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE PROCEDURE count_once(n int) LANGUAGE sql BEGIN ATOMIC
    INSERT INTO counts (id) VALUES (n) ON CONFLICT (id) DO NOTHING; INSERT INTO highest VALUES (n); END;
ALTER TABLE rooms RENAME COLUMN keeper TO warden;

ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, INSERT ON TABLES TO "Bob";
ALTER DEFAULT PRIVILEGES FOR ROLE ann REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;

CREATE STATISTICS "A b".sizes (ndistinct, mcv) ON label, size FROM things;
ALTER STATISTICS "A b".sizes SET STATISTICS 50;
COMMENT ON STATISTICS "A b".sizes IS 'by label';
CREATE FUNCTION refuse_command() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no %', tg_tag; END$$;
CREATE EVENT TRIGGER "No rules" ON ddl_command_start WHEN TAG IN ('CREATE RULE') EXECUTE FUNCTION refuse_command();
ALTER EVENT TRIGGER "No rules" ENABLE REPLICA;
