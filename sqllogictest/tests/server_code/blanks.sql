CREATE TABLE t (id int PRIMARY KEY, b bpchar, c char(4), d char(2)); INSERT INTO t VALUES (1, 'a', 'a', NULL), (2, 'a  ', 'a ', 'a'), (3, 'b ', 'b', 'c'), (4, E'a\t', 'd', NULL), (5, 'e'::char(3), 'e', 'e')
COPY t FROM STDIN CSV -- 6,f  ,f  ,f 
INSERT INTO t SELECT -n, 'z' || n || ' ', 'z' FROM generate_series(1, :rows) n; ANALYZE t
SELECT b, length(b), octet_length(b), b || '|', b::text, b::varchar, b::name, b::char(2), b LIKE 'a', to_json(b), concat(b, '|'), hashbpchar(b), bpcharcmp(b, c), t FROM t WHERE id > 0 ORDER BY b, id
SELECT count(*) FILTER (WHERE b = 'a '), count(*) FILTER (WHERE c = 'a '), count(*) FILTER (WHERE b = c), count(*) FILTER (WHERE c IN ('a ', 'b  ')), count(*) FILTER (WHERE b IN ('a', 'b  ')), count(*) FILTER (WHERE c = ANY ('{"a ",b}')), count(*) FILTER (WHERE (c, id) > ('a ', 1)), count(*) FILTER (WHERE b IS DISTINCT FROM c) FROM t
SELECT count(DISTINCT b), max(b), min(b) FILTER (WHERE id > 1) FROM t
SELECT count(*) FROM t WHERE c = 'a ' AND b <= 'a'; SELECT count(*) FROM (SELECT DISTINCT b FROM t) s; SELECT count(*) FROM (SELECT b FROM t INTERSECT SELECT c FROM t) s
SELECT b::text, count(*) FROM t GROUP BY b ORDER BY 2 DESC, 1 LIMIT 3; SELECT b FROM t GROUP BY b ORDER BY b OFFSET 1 LIMIT 3
SELECT x.id, y.id FROM t x JOIN t y ON x.c = y.b ORDER BY 1, 2; SELECT id FROM t WHERE b IN (SELECT c FROM t) ORDER BY 1; SELECT count(*) FROM t WHERE c NOT IN (SELECT b FROM t)
SELECT id, rank() OVER (ORDER BY b), count(*) OVER (PARTITION BY b) FROM t ORDER BY id DESC LIMIT 6
SELECT id FROM t WHERE id IN (1, 2, 3) ORDER BY b COLLATE "en-x-icu", id DESC
SELECT DISTINCT coalesce(d, c) FROM t WHERE id > 2 ORDER BY 1; SELECT max(coalesce(d, c)), array_agg(coalesce(d, c) ORDER BY id), array_agg(DISTINCT b) FROM t WHERE id > 2
SELECT ARRAY[c, d], ARRAY[b] = ARRAY[c], ARRAY[c] @> '{"a "}', array_position(ARRAY[b], c), array_remove(ARRAY[c], 'a '), nullif(b, 'a'), greatest(b, 'b'), CASE c WHEN 'a ' THEN 1 END FROM t WHERE id > 3 OR id = 2 ORDER BY id
PREPARE p (bpchar) AS SELECT $1, count(*) FROM t WHERE c = $1; EXECUTE p ('a  ')
CREATE FUNCTION same(char) RETURNS char LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'; SELECT same(c), same(b), same(c) = b FROM t WHERE id = 2
CREATE TABLE copied AS SELECT max(c) AS m, max(b) AS n FROM t WHERE id = 2; TABLE copied
CREATE TABLE k (b bpchar PRIMARY KEY, c char(3) UNIQUE, l bpchar[]); INSERT INTO k VALUES ('a ', 'a', '{"a "}'); SELECT * FROM k WHERE b = 'a  '; SELECT * FROM k WHERE c = 'a '; SELECT * FROM k WHERE c >= 'a '; SELECT * FROM k WHERE c < 'a '
INSERT INTO k VALUES ('a')
CREATE TABLE child (c char(2) REFERENCES k ON UPDATE CASCADE, b bpchar REFERENCES k (c)); INSERT INTO child VALUES ('a', 'a    '); UPDATE k SET b = 'x '; SELECT *, c = 'x' FROM child
UPDATE k SET c = 'y'
CREATE EXTENSION btree_gist; CREATE INDEX ON k USING gin (l); CREATE INDEX ON t USING gist (c); SET enable_seqscan = off; SELECT l FROM k WHERE l @> '{"a  "}'; SELECT count(*) FROM t WHERE c = 'a '; SELECT count(*) FROM t WHERE c >= 'a ' AND c < 'c'
CREATE TABLE once (b bpchar, EXCLUDE USING gist (b WITH =)); INSERT INTO once VALUES ('a'), ('a ')
CREATE TABLE h (b bpchar) PARTITION BY HASH (b); CREATE TABLE h0 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 0); CREATE TABLE h1 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 1); INSERT INTO h SELECT b FROM t WHERE id > 0; SELECT tableoid::regclass, b FROM h -- in any order
CREATE TABLE l (c char(3)) PARTITION BY LIST (c); CREATE TABLE la PARTITION OF l FOR VALUES IN ('a '); INSERT INTO l VALUES ('a'); SELECT * FROM l WHERE c = 'a  '
SELECT c, c = 'a', b FROM json_populate_record(NULL::t, '{"b": "a ", "c": "a "}')
ALTER TABLE t ALTER d TYPE bpchar; SELECT d FROM t WHERE id = 2
