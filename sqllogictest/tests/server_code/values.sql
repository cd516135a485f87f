-- xml
CREATE TABLE document (id int PRIMARY KEY, body xml)
INSERT INTO document VALUES (1, '<a n="1"><b>x &amp; y</b><b>z</b></a>'), (2, 'text <c/>'), (3, '<?xml version="1.0"?><d/>'), (4, NULL)
INSERT INTO document VALUES (5, '<a>')
SELECT body, body::text, body IS DOCUMENT FROM document ORDER BY id
SELECT xpath('//b/text()', body), xpath('/a/b', body), xpath('/a/@n', body), xpath('count(//b)', body), xpath_exists('/c', body) FROM document WHERE id = 1
SELECT xpath('/m:a/text()', '<a xmlns="urn:x">1</a>', ARRAY[ARRAY['m', 'urn:x']])
SELECT xpath('/a', body) FROM document WHERE id = 2 -- by code
SELECT xmlexists('//b' PASSING BY REF body) FROM document WHERE id = 1
SELECT xmlparse(DOCUMENT '<a/>'), xmlparse(CONTENT 'a'), xmlserialize(CONTENT '<a/>'::xml AS text), xmlconcat('<a/>', NULL, '<b/>'), xmlcomment('c')
SELECT xmlparse(DOCUMENT 'a')
SELECT xml_is_well_formed('<a>'), xml_is_well_formed_document('a'), xml_is_well_formed_content('a')
SELECT xmlagg(body ORDER BY id) FROM document WHERE id <> 3
SELECT body = body FROM document
SELECT body FROM document ORDER BY body
CREATE INDEX ON document (body)
-- cube and earthdistance
CREATE EXTENSION earthdistance
CREATE EXTENSION earthdistance CASCADE
SELECT '(1, 2), (3, 4)'::cube, '1'::cube, cube(ARRAY[1, 2]), cube(3, 1), cube_dim('(1,2)'), cube_size('(0,0),(2,3)'), cube_enlarge('(1,1)', 1, 2)
SELECT '(0,0),(3,3)'::cube @> '(1,1)'::cube, '(0),(1)'::cube && '(2),(3)', '(0,0)'::cube <-> '(3,4)', '(1,2)'::cube -> 2, '(2),(1)'::cube = '(1),(2)'
SELECT '(1,2),(3)'::cube
SELECT 'x'::cube
CREATE TABLE place (name text, latitude float8, longitude float8)
CREATE INDEX ON place USING gist (ll_to_earth(latitude, longitude))
INSERT INTO place VALUES ('Paris', 48.86, 2.35), ('Lyon', 45.76, 4.84), ('Oslo', 59.91, 10.75)
SELECT name, round(earth_distance(ll_to_earth(48.86, 2.35), ll_to_earth(latitude, longitude))) FROM place WHERE earth_box(ll_to_earth(48.86, 2.35), 500000) @> ll_to_earth(latitude, longitude) ORDER BY 2
SELECT round(point(2.35, 48.86) <@> point(4.84, 45.76)), round(latitude(ll_to_earth(10, 20))), round(longitude(ll_to_earth(10, 20))), earth()
DROP TABLE place
DROP EXTENSION cube
DROP EXTENSION cube CASCADE
-- Whole rows
CREATE TABLE point_of (x int, y int); INSERT INTO point_of VALUES (1, 2)
SELECT pg_typeof(array_agg(p)), (array_agg(p))[1].y FROM point_of p
SELECT (whole).x, pg_typeof(whole) FROM (SELECT p AS whole FROM point_of p) rows
CREATE TABLE copied AS SELECT p FROM point_of p; SELECT (p).y FROM copied
-- Exclusion constraints as arbiters
CREATE TABLE booking (id int, during int4range, CONSTRAINT apart EXCLUDE USING gist (during WITH &&))
INSERT INTO booking VALUES (1, '[1,3)'), (2, '[2,4)'), (3, '[5,6)') ON CONFLICT DO NOTHING RETURNING id
INSERT INTO booking VALUES (4, '[0,2)'), (5, '[7,8)') ON CONFLICT ON CONSTRAINT apart DO NOTHING RETURNING id
INSERT INTO booking VALUES (4, '[0,2)') ON CONFLICT ON CONSTRAINT apart DO UPDATE SET id = 0
-- Defaults of a view's columns
CREATE TABLE note (id serial, topic text DEFAULT 'table', size int DEFAULT 1)
CREATE VIEW inner_notes AS SELECT size, topic FROM note; CREATE VIEW outer_notes AS SELECT topic AS subject, size FROM inner_notes
ALTER VIEW inner_notes ALTER size SET DEFAULT 2; ALTER VIEW inner_notes ALTER topic SET DEFAULT 'inner'; ALTER TABLE outer_notes ALTER subject SET DEFAULT 'outer'
INSERT INTO outer_notes DEFAULT VALUES; INSERT INTO inner_notes VALUES (DEFAULT), (5); INSERT INTO outer_notes (size) SELECT 7
CREATE OR REPLACE VIEW outer_notes AS SELECT topic AS subject, size, 1 AS one FROM inner_notes; ALTER VIEW inner_notes ALTER size DROP DEFAULT
INSERT INTO outer_notes DEFAULT VALUES; SELECT * FROM note ORDER BY id
SELECT column_name, column_default FROM information_schema.columns WHERE table_name = 'outer_notes' ORDER BY 1
CREATE SEQUENCE sizes; ALTER VIEW inner_notes ALTER size SET DEFAULT nextval('sizes'); INSERT INTO outer_notes DEFAULT VALUES RETURNING size
DROP SEQUENCE sizes
DROP SEQUENCE sizes CASCADE; INSERT INTO outer_notes DEFAULT VALUES RETURNING size
-- The collation of arguments
CREATE FUNCTION is_early(name text) RETURNS bool LANGUAGE plpgsql AS $$ DECLARE copy text := name; BEGIN RETURN copy < 'N'; END $$
SELECT is_early('a'), is_early('a' COLLATE "sv-x-icu"), is_early('a' COLLATE "C"), is_early('ä' COLLATE "de-x-icu"), is_early('ä' COLLATE "sv-x-icu")
-- Backslashes as older dumps write them
SET standard_conforming_strings = off; SET escape_string_warning = off
SELECT 'a\tb', 'it\'s', E'\\', $$\t$$, text'\101' AS "\t" /* '\ */
RESET standard_conforming_strings
SELECT '\t'
ALTER PROCEDURAL LANGUAGE plpgsql OWNER TO CURRENT_USER
-- Domains and whole rows keep their types
CREATE DOMAIN positive AS int CHECK (VALUE > 0)
CREATE FUNCTION kind(int) RETURNS text RETURN 'base'; CREATE FUNCTION kind(positive) RETURNS text RETURN 'domain'
CREATE TABLE made AS SELECT 2::positive AS own, (SELECT 1) AS plain, below FROM (SELECT 3::positive AS below) rows
SELECT kind(own), kind(plain), kind(below), kind(1::positive), kind(own + 1) FROM made
INSERT INTO made VALUES (0, 1, 1)
ALTER DOMAIN positive ADD CONSTRAINT large CHECK (VALUE > 5) NOT VALID
UPDATE made SET plain = 2 RETURNING *
UPDATE made SET own = own + 1
CREATE FUNCTION total(point_of) RETURNS int LANGUAGE sql AS 'SELECT $1.x + $1.y'
SELECT p.total, (ARRAY[p])[1].x, (coalesce(p, p)).y, (first_value(p) OVER ()).x FROM point_of p
SELECT made.total FROM made
-- A seed gives the same numbers
SELECT setseed(0.5); SELECT random(), random(); SET seed = -0.25; SELECT random()
