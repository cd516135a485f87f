CREATE SCHEMA app;
CREATE SCHEMA other;
CREATE SCHEMA overloads;
CREATE SCHEMA defs;
CREATE ROLE reader;
CREATE ROLE clerk;
SET search_path = app;
CREATE TYPE pair AS (a int, b int);
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE SEQUENCE counter;
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 * 2';
CREATE FUNCTION pairs() RETURNS SETOF pair LANGUAGE sql AS 'SELECT 1, 2';
CREATE TABLE item (
    spare int, id int PRIMARY KEY, a int, v pair, label varchar(9), tags int[], at timestamptz, day date, m mood
);
CREATE TABLE part (id int, k int, n int);
CREATE TABLE kind (k int, title text);
INSERT INTO item VALUES
    (0, 1, 10, (1, 2), 'One', '{1}', '2023-12-31 20:00+00', '2024-01-02', 'ok'),
    (0, 2, 20, (3, 4), 'Two', '{1,2,3}', '2024-01-01 03:00+00', '2024-02-01', 'sad'),
    (0, 3, 30, (5, 6), 'Six', '{}', '2024-01-01 09:00+00', '2024-01-15', 'ok');
INSERT INTO part VALUES (1, 7, 100), (2, 8, 200), (4, 7, 400);
INSERT INTO kind VALUES (7, 'seven'), (9, 'nine');

CREATE VIEW defs.star AS SELECT * FROM part;
CREATE VIEW defs.sorted AS SELECT a, -id AS b FROM item WHERE m = 'ok' ORDER BY b LIMIT 1;
CREATE VIEW defs.stacked AS SELECT n, twice(k) FROM defs.star;
CREATE VIEW defs.fields AS SELECT (v).a AS first, (v).* FROM item;
CREATE VIEW defs.moments AS SELECT id FROM item WHERE at >= '2024-01-01' AND day <= '01/02/2024';
CREATE VIEW defs.spans AS SELECT id, interval '-1 2:03:04' AS back FROM item
    WHERE at <@ '[2024-01-01,2024-01-02)'::tstzrange OR at = ANY ('{2024-01-01 05:00}');
CREATE VIEW defs.objects AS SELECT 'item'::regclass AS r, 'mood'::regtype AS t, 'twice'::regproc AS p,
    'twice(int)'::regprocedure AS q, 'app'::regnamespace AS s, '{part,counter}'::regclass[] AS rs;
CREATE VIEW defs.calls AS SELECT lower(label), cardinality(tags), trim(label), left(label, 1),
    concat(a, '-', label), a IS NOT DISTINCT FROM id AS same FROM item;
CREATE VIEW defs.joined AS SELECT id, a, k, title FROM item JOIN part USING (id) JOIN kind USING (k);
CREATE VIEW defs.implied AS SELECT * FROM part NATURAL LEFT JOIN kind;
CREATE VIEW defs.listed AS SELECT y, a FROM item AS q (x, y);
CREATE VIEW defs.whole AS SELECT to_jsonb(item) FROM item;
CREATE VIEW defs.grouped AS SELECT id, row_to_json(item.*)::text AS j, count(*) FROM item GROUP BY id;
CREATE VIEW defs.nested AS SELECT id FROM item
    WHERE EXISTS (SELECT FROM part AS p WHERE n > a AND p.id = item.id) AND a < (SELECT max(a) FROM item);
CREATE VIEW defs.common AS WITH goods AS (SELECT k FROM kind) SELECT k, a FROM goods, item;
CREATE VIEW defs.returned AS SELECT a, b FROM pairs();
CREATE VIEW defs.writable AS SELECT id, n FROM part WHERE n < 300 WITH CHECK OPTION;
CREATE MATERIALIZED VIEW defs.kept AS SELECT lower(label), cardinality(tags), (v).a FROM item WHERE at >= '2024-01-01';

-- The printed text of these need not have PostgreSQL's layout.
CREATE VIEW defs.written_full AS SELECT k, n, title FROM part FULL JOIN kind USING (k);
CREATE VIEW defs.written_join AS SELECT z, title FROM (part CROSS JOIN kind) AS j (w, x, y, z);
CREATE VIEW defs.written_row AS SELECT (s.item).a, s.item::text FROM (SELECT item FROM item) AS s;
CREATE VIEW defs.written_call AS SELECT s.twice, s::text, twice.twice AS six FROM (SELECT twice(k) FROM kind) AS s, twice(3);
CREATE VIEW defs.written_lock AS SELECT app.part.n, part.tableoid::regclass FROM part FOR UPDATE OF part;

ALTER TABLE item ENABLE ROW LEVEL SECURITY;
CREATE POLICY early ON item USING (at < '2024-01-01' AND (v).a > 0);
CREATE POLICY stocked ON item USING (id IN (SELECT p.id FROM part AS p WHERE n > a * 9 AND k = 8));
CREATE POLICY named ON item AS RESTRICTIVE USING (lower(label) <> 'taken' AND cardinality(tags) >= 0);
GRANT USAGE ON SCHEMA app, other TO reader;
GRANT SELECT ON item, part TO reader;

CREATE DOMAIN defs.source AS regclass DEFAULT 'item' CHECK (VALUE <> 'part'::regclass);
CREATE DOMAIN defs.ascending AS pair CHECK ((VALUE).a < (VALUE).b);
CREATE DOMAIN defs.recent AS timestamptz DEFAULT '2024-06-01' CHECK (VALUE > '2024-01-01');
CREATE FUNCTION defs.given(r regclass DEFAULT 'item', t timestamptz DEFAULT '01/02/2024', m mood DEFAULT 'ok')
    RETURNS text LANGUAGE sql AS 'SELECT concat($1, $2, $3)';
CREATE TABLE defs.defaults (
    id serial, n bigint DEFAULT nextval('counter'), t regtype DEFAULT 'pair', at timestamptz DEFAULT '2024-01-01',
    back interval DEFAULT '-1 2:03:04', m mood DEFAULT 'ok', s defs.source, r defs.recent,
    is_late boolean DEFAULT (CURRENT_DATE > '01/02/2000' AND LOCALTIMESTAMP(2) IS NOT NULL)
);
CREATE TABLE defs.added (id int);
INSERT INTO defs.added VALUES (1);
ALTER TABLE defs.added ADD r regclass DEFAULT 'item', ADD ts regtype[] DEFAULT '{mood}', ADD at timestamptz DEFAULT '2024-01-01';
ALTER TABLE defs.added ADD role regrole DEFAULT 'clerk'::text::regrole;
ALTER TABLE defs.added ALTER role DROP DEFAULT;

CREATE TABLE defs.rules (
    a int, v pair CHECK ((v).a > 0), "C" text CHECK ("C" COLLATE "C" !~ '\d'), tags int[],
    at timestamptz CHECK (at >= '2024-01-01'), r regclass CHECK (r <> 'item'::regclass),
    g int GENERATED ALWAYS AS ((v).a + a + cardinality(tags)) STORED,
    CONSTRAINT branches CHECK (CASE a WHEN 13 THEN false WHEN 14 THEN nullif(a, 1) IS NULL END),
    CONSTRAINT keywords CHECK (extract(year FROM at AT TIME ZONE 'UTC') > a OR substring("C" FROM a + 1 FOR 2) = trim("C"))
);
CREATE UNIQUE INDEX by_field ON defs.rules (((v).a));
CREATE UNIQUE INDEX by_time ON defs.rules ((a + cardinality(tags))) WHERE at < '2024-01-02';
INSERT INTO defs.rules VALUES (1, (1, 2), 'x', '{1,2,3}', '2024-01-01 12:00+00');
ALTER TABLE defs.rules ADD CONSTRAINT short CHECK (cardinality(tags) < 3) NOT VALID;

CREATE TABLE defs.tree (a int CONSTRAINT small CHECK (a < 50), v pair, n int) PARTITION BY RANGE (((v).a + a));
CREATE INDEX by_sum ON defs.tree ((a - n));
CREATE TABLE defs.low PARTITION OF defs.tree FOR VALUES FROM (0) TO (10);
CREATE TABLE defs.high (n int, v pair, a int CONSTRAINT small CHECK (a < 50));
ALTER TABLE defs.tree ATTACH PARTITION defs.high FOR VALUES FROM (10) TO (100);
ALTER TABLE defs.tree ADD CONSTRAINT ordered CHECK (n < a);
CREATE TABLE defs.sources (r regclass) PARTITION BY LIST (r);
CREATE TABLE defs.of_item PARTITION OF defs.sources FOR VALUES IN ('item');
