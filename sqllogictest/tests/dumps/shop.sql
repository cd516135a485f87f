-- One of each kind of object that a dump of Pontoon holds.
CREATE SCHEMA "Back Office";
COMMENT ON SCHEMA "Back Office" IS 'it''s internal';
CREATE SEQUENCE "Back Office".ticket START 100 INCREMENT 5;
CREATE SEQUENCE unused AS smallint CYCLE;
CREATE TABLE customer (
    id serial PRIMARY KEY,
    gone int,
    name varchar(40) NOT NULL UNIQUE CHECK (name <> ''),
    sponsor int REFERENCES customer ON DELETE SET NULL,
    tags text[] DEFAULT '{}',
    profile jsonb,
    since timestamptz DEFAULT now()
) WITH (fillfactor = 70);
ALTER TABLE customer DROP gone;
CREATE TABLE "Back Office"."order" (
    id bigint GENERATED ALWAYS AS IDENTITY (START 10) PRIMARY KEY,
    customer int NOT NULL,
    ticket int DEFAULT nextval('"Back Office".ticket') UNIQUE DEFERRABLE,
    net numeric(8, 2),
    gross numeric GENERATED ALWAYS AS (net * 1.19) STORED,
    CONSTRAINT buyer FOREIGN KEY (customer) REFERENCES customer ON UPDATE CASCADE INITIALLY DEFERRED
);
CREATE TABLE log (customer int, code char(4), data bytea, took interval, ratio float8, tag uuid, day date);
CREATE INDEX newest ON log (day DESC, code) INCLUDE (ratio);
INSERT INTO customer (name, sponsor, tags, profile, since) VALUES
    ('Zoë', 2, '{a,"b c",NULL}', '{"k": [1, 2.50]}', '2020-02-29 12:00:00.5+01'),
    (E'tab\t\\.\nline', NULL, DEFAULT, NULL, 'infinity');
INSERT INTO "Back Office"."order" (customer, net) VALUES (1, 10), (2, 0.05), (1, NULL);
INSERT INTO log VALUES (9, 'a', '\x00ff', '1 mon -2 days 3 s', 0.1, md5('')::uuid, '0044-03-15 BC');
ALTER TABLE log ADD FOREIGN KEY (customer) REFERENCES customer NOT VALID, ADD CHECK (ratio > 1) NOT VALID;
CREATE VIEW spending (buyer, total) AS
    SELECT c.name, sum(net) FROM customer c JOIN "Back Office"."order" o ON o.customer = c.id GROUP BY c.id;
CREATE VIEW a_summary AS SELECT * FROM spending WHERE total > 1;
CREATE MATERIALIZED VIEW names AS SELECT name FROM customer;
CREATE UNIQUE INDEX ON names (name);
COMMENT ON TABLE customer IS 'buyers';
COMMENT ON COLUMN customer.name IS 'as on invoices';
COMMENT ON INDEX newest IS 'for reports';
COMMENT ON CONSTRAINT buyer ON "Back Office"."order" IS 'checked late';
CREATE TYPE "Back Office"."Stage" AS ENUM ('new', 'it''s done');
ALTER TYPE "Back Office"."Stage" ADD VALUE 'packed' AFTER 'new';
COMMENT ON TYPE "Back Office"."Stage" IS 'of a parcel';
CREATE TABLE parcel (
    stage "Back Office"."Stage" PRIMARY KEY DEFAULT 'new' CHECK (stage <> 'it''s done'),
    passed "Back Office"."Stage"[] DEFAULT '{new}'
);
INSERT INTO parcel VALUES ('new', NULL), ('packed', DEFAULT);
CREATE VIEW packed AS SELECT stage FROM parcel WHERE stage >= 'packed';
CREATE EXTENSION btree_gist;
CREATE EXTENSION citext SCHEMA "Back Office";
CREATE EXTENSION hstore;
CREATE EXTENSION pg_trgm;
CREATE DOMAIN quantity AS int NOT NULL DEFAULT 1 CHECK (VALUE > 0);
CREATE DOMAIN few AS quantity CHECK (VALUE < 9);
CREATE TABLE rental (
    item int,
    pieces few,
    contact "Back Office".citext UNIQUE,
    extras hstore,
    during daterange,
    EXCLUDE USING gist (item WITH =, during WITH &&) WHERE (item > 0)
);
INSERT INTO rental VALUES (1, DEFAULT, 'Zoë@example.org', 'a=>NULL, "b c"=>1', '[2020-01-01,)');
CREATE INDEX ON rental USING gin ((extras -> 'a') gin_trgm_ops, extras);
ALTER TABLE rental REPLICA IDENTITY FULL, CLUSTER ON rental_contact_key, ALTER extras SET STORAGE MAIN;
CREATE TYPE "Back Office".address AS (street text, zip quantity, stages "Back Office"."Stage"[]);
COMMENT ON COLUMN "Back Office".address.zip IS 'postal code';
CREATE TABLE depot (place "Back Office".address, last_parcel parcel, former "Back Office".address[]);
INSERT INTO depot VALUES (('Quay, "north"', 1, '{new}'), ('packed', NULL), '{"(Dock,2,)"}');
CREATE INDEX ON depot (((place).zip));

CREATE FUNCTION folded(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.version := NEW.version + 1; RETURN NEW; END';
CREATE TABLE page (id int, title text CHECK (folded(title) <> ''), version int) PARTITION BY LIST (id);
CREATE TABLE first_page PARTITION OF page FOR VALUES IN (1);
CREATE INDEX ON first_page (folded(title));
-- A parallel pg_restore may create the trigger of a partitioned table before it loads the partition.
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE OF title ON page FOR EACH ROW WHEN (NEW.title <> 'x' AND NEW.version = 0) EXECUTE FUNCTION stamp('a');
CREATE TRIGGER bulk AFTER UPDATE ON page REFERENCING OLD TABLE o NEW TABLE n EXECUTE FUNCTION stamp();
CREATE CONSTRAINT TRIGGER late AFTER DELETE ON first_page INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stamp();
COMMENT ON TRIGGER stamp ON page IS 'counts versions';
CREATE PROCEDURE add_page(title text, OUT added int) LANGUAGE sql AS 'INSERT INTO page VALUES (1, title, 0) RETURNING id';
REVOKE ALL ON PROCEDURE add_page FROM PUBLIC;
CALL add_page('Home', NULL);
CREATE FUNCTION joined(text, text) RETURNS text IMMUTABLE STRICT RETURN concat($1, ',', $2);
CREATE FUNCTION pages() RETURNS bigint BEGIN ATOMIC SELECT count(*) AS count FROM page; END;
CREATE AGGREGATE listed(text) (SFUNC = joined, STYPE = text, INITCOND = '', FINALFUNC = folded);
CREATE OPERATOR #+ (LEFTARG = text, RIGHTARG = text, FUNCTION = joined);
CREATE TYPE level AS ENUM ('low', 'high');
CREATE CAST (varchar AS level) WITH INOUT AS IMPLICIT;
CREATE EXTENSION unaccent;
CREATE EXTENSION cube;
CREATE EXTENSION earthdistance;
CREATE TEXT SEARCH DICTIONARY all_stems (TEMPLATE = snowball, LANGUAGE = french);
CREATE TEXT SEARCH CONFIGURATION plain_french (COPY = french);
ALTER TEXT SEARCH CONFIGURATION plain_french ALTER MAPPING FOR word WITH unaccent, all_stems;
CREATE TABLE feed (title text CHECK (title #+ 'x' <> ''), body xml, area cube, place earth);
CREATE INDEX ON feed USING gin (to_tsvector('plain_french', title));
INSERT INTO feed VALUES ('Été', '<a b="1">c</a>', '(1,2),(3,4)');
CREATE VIEW titles AS SELECT title FROM feed;
ALTER VIEW titles ALTER title SET DEFAULT 'untitled';
CREATE STATISTICS log_days (ndistinct) ON customer, day FROM log;
ALTER STATISTICS log_days SET STATISTICS 50;
CREATE TABLE memo (id int, body text);
CREATE TABLE old_memo (LIKE memo);
CREATE RULE keep AS ON DELETE TO memo WHERE old.body <> '' DO ALSO INSERT INTO old_memo VALUES (old.id, old.body);
CREATE RULE frozen AS ON UPDATE TO old_memo DO INSTEAD NOTHING;
ALTER TABLE old_memo DISABLE RULE frozen;
COMMENT ON RULE keep ON memo IS 'keeps a copy';
CREATE TYPE hours AS RANGE (subtype = time, multirange_type_name = rota);
CREATE TYPE span AS RANGE (subtype = float8, subtype_diff = float8mi);
CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE DOMAIN digit AS int CONSTRAINT small CHECK (VALUE < 10);
COMMENT ON CONSTRAINT small ON DOMAIN digit IS 'one place';
CREATE TABLE member (login text COLLATE any_case PRIMARY KEY, shift hours, shifts rota, reach span, seen txid_snapshot, photo oid, words tsvector);
CREATE INDEX ON member USING gist (words tsvector_ops (siglen = 64));
INSERT INTO member VALUES ('Ada', '[9:00,17:00)', '{[1:00,2:00]}', span(1, 2.5), '3:9:4', lo_from_bytea(4711, 'a photo'));
SELECT lo_put(4711, 5000, 'its end');
GRANT SELECT ON LARGE OBJECT 4711 TO PUBLIC;
CREATE FUNCTION refuse_command() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no %', tg_tag; END$$;
CREATE EVENT TRIGGER kept ON ddl_command_start WHEN TAG IN ('CREATE CONVERSION', 'DROP CONVERSION') EXECUTE FUNCTION refuse_command();
ALTER EVENT TRIGGER kept ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER kept IS 'no conversions';
