-- Queries on tables of several chunks. Each paragraph is one statement, and the first creates the tables.
SET TimeZone = 'Europe/Berlin'; SET jit = off;
CREATE TABLE fact (id int8 PRIMARY KEY, k int, far int8, price numeric(12, 2), n numeric, f float8, t text COLLATE "C", c char(4), day date, tz timestamptz);
INSERT INTO fact SELECT i, nullif(x % 50021, 7), (x % 40009) << 30, nullif(x % 99991, 3) / 100.0 - 200,
    CASE x % 5 WHEN 0 THEN x % 300 WHEN 1 THEN (x % 300)::numeric(9, 3) WHEN 2 THEN x * 1e14 + 0.5 WHEN 3 THEN -x * 0.01 END,
    nullif(x % 2001, 5) / 4.0 - 250, 'w' || nullif(x % 30011, 1) || 'é', nullif(x % 7, 2)::text, date '1999-12-20' + nullif(x % 900, 4)::int,
    timestamptz '2025-10-20' + x % 20000 * interval '1 min'
  FROM (SELECT i, (i * i * 7919 + i) % 1000003 AS x FROM generate_series(1::int8, 110000) i) made;
CREATE TABLE dim (k int8, far int8, n numeric, t text COLLATE "C", weight int);
INSERT INTO dim SELECT nullif(i % 30000 * 2, 10), (i * 3) << 30, i % 1000 * 0.10, 'w' || i * 2 || 'é', i % 100 FROM generate_series(1::int8, 40000) i;
CREATE TABLE odd AS SELECT i, (ARRAY['NaN', 'Infinity', '-Infinity', '9223372036854775807', '-9223372036854775808', '1e-30', '0.000', NULL]::numeric[])[i % 8 + 1] AS n,
    (ARRAY['infinity', '-infinity', '0044-03-15 BC', '300000-01-01', '2000-02-29', NULL]::date[])[i % 6 + 1] AS day,
    (ARRAY['NaN', '-0', '0', 'Infinity', NULL]::float8[])[i % 5 + 1] AS f FROM generate_series(1, 1200) i;
ANALYZE fact, dim, odd

SELECT c, count(*), sum(price * (1 - price) * (k + 0.5)), avg(price), sum(n), avg(n * n), min(price), max(price), sum(k), avg(k), sum(f), stddev(price) FROM fact WHERE day <= date '2002-01-01' - interval '90 hours' GROUP BY c

SELECT sum(CASE WHEN t LIKE 'w1%' THEN price WHEN k % 2 = 0 THEN 0 END), sum(coalesce(n, price, 1)), sum(1000 / (k % 3)) FILTER (WHERE k % 3 <> 0), count(*) FILTER (WHERE t NOT LIKE '%1%2_é'), count(*) FILTER (WHERE t LIKE 'w%11%1%é'), min(substring(t, 3, 4)), bit_xor(k) FROM fact

SELECT k IN (1, 2, 3, 5, 8, 13, NULL), t NOT IN ('w2é', 'w3é', 'w4é', 'w5é', 'w6é'), c IN ('1', '3  '), price IN (1.5, -199.99), far = ANY ('{0, 1073741824}'), count(*) FROM fact GROUP BY 1, 2, 3, 4, 5

SELECT extract(year FROM day), extract(quarter FROM day), date_trunc('month', day::timestamp), extract(hour FROM tz) < 3, tz::date > '2025-10-26', count(*), sum(date_part('day', tz)) FROM fact GROUP BY 1, 2, 3, 4, 5

SELECT count(*) FROM fact WHERE tz < timestamp '2025-10-26 02:30'

SELECT i, n + 1, n * n, n - 0.1, n > 0, extract(year FROM day), day < timestamp '2000-02-29 00:00:01', day >= timestamp 'infinity', day = timestamp '2000-02-29' FROM odd WHERE i * 1 <= 120

SELECT n, f + 0, count(*), sum(n), avg(n) FROM odd GROUP BY n, f

SELECT count(*), sum(rows * rows), sum(trim_scale(n)) FROM (SELECT n, count(*) AS rows FROM fact GROUP BY n) q

SELECT count(*), sum(a), sum(b), max(longest) FROM (SELECT t, k, sum(price) AS a, variance(k) AS b, max(f) AS longest FROM fact GROUP BY t, k) q

SELECT count(DISTINCT n) FROM fact

SELECT c, count(DISTINCT k % 3000), count(DISTINCT f) FROM fact GROUP BY c

SELECT count(*), sum(length(ids)), max(ids COLLATE "C") FROM (SELECT string_agg(id::text, ',' ORDER BY id) AS ids FROM fact GROUP BY t) q

SELECT count(*), sum(price * weight) FROM fact JOIN dim USING (k)

SELECT count(*), sum(weight) FROM fact JOIN dim USING (far) WHERE weight < 3

SELECT count(*), count(id), count(weight), sum(id + weight) FROM fact LEFT JOIN dim ON fact.t = dim.t AND price > weight

SELECT count(*), count(id), count(weight), sum(id + weight) FROM fact RIGHT JOIN dim ON fact.k = dim.k AND price > weight

SELECT count(*), count(id), count(weight), sum(id + weight) FROM fact FULL JOIN dim ON fact.k = dim.k AND weight < price

SELECT count(*), count(weight) FROM fact LEFT JOIN dim ON fact.k = dim.k AND now() < '2000-01-01'

SELECT count(*), sum(id) FROM fact JOIN dim ON fact.n = dim.n AND id % 100 = weight

SELECT count(*), sum(id) FROM fact WHERE EXISTS (SELECT FROM dim WHERE dim.k = fact.k AND weight > price)

SELECT count(*), sum(id) FROM fact WHERE NOT EXISTS (SELECT FROM dim WHERE dim.k = fact.k AND weight > price)

SELECT count(*), sum(weight) FROM dim WHERE EXISTS (SELECT FROM fact WHERE dim.k = fact.k AND weight > price)

SELECT count(*), sum(weight) FROM dim WHERE NOT EXISTS (SELECT FROM fact WHERE dim.t = fact.t AND weight > price)

SELECT count(*), sum(a.id - b.id) FROM fact a JOIN fact b ON a.day = b.day AND a.tz = b.tz AND a.c = b.c

SELECT count(*), count(b.id), sum(total) FROM dim LEFT JOIN fact b USING (k) JOIN (SELECT t, sum(price) AS total FROM fact GROUP BY t) q ON q.t = dim.t WHERE weight = 4

SELECT count(*) FROM fact WHERE k NOT IN (SELECT k FROM dim WHERE weight = 1) AND price > (SELECT avg(price) FROM fact)

SELECT count(*), sum(q.price) FROM fact, LATERAL (SELECT price FROM fact other WHERE other.id = fact.k LIMIT 1) q WHERE fact.id % 50 = 0

SELECT sum(1000 / z) FROM (SELECT k % 2 AS z, t FROM fact) q JOIN (SELECT k AS one FROM dim WHERE k = 2) d ON z = one - 1

SELECT array_agg(id) FROM (SELECT id FROM fact ORDER BY f DESC NULLS LAST, price, id LIMIT 20 OFFSET 3) q

SELECT array_agg(id) FROM (SELECT id FROM fact ORDER BY n, t DESC, id OFFSET 109990) q

SELECT count(*), sum(id) FROM (SELECT DISTINCT ON (n) id FROM fact ORDER BY n, price DESC, id) q

SELECT count(*), sum(k) FROM (SELECT k, t FROM fact UNION SELECT k, t FROM dim) q

SELECT count(*), sum(k) FROM (SELECT k FROM fact INTERSECT ALL SELECT k FROM dim) q

SELECT count(*), sum(trim_scale(n)) FROM (SELECT n FROM fact EXCEPT ALL SELECT n FROM dim) q

SELECT count(*), min(t) FROM (SELECT t, k FROM fact EXCEPT SELECT t, k FROM dim) q

SELECT count(*), sum(weight) FROM (SELECT k FROM fact UNION ALL SELECT id FROM fact) q JOIN dim USING (k) WHERE weight = 7

WITH own AS MATERIALIZED (SELECT id, t, price, tz FROM fact) SELECT count(*), sum(a.price), max(b.t), max(b.tz) FROM own a JOIN own b ON a.id = b.id + 1

SELECT sum(a * id), sum(b), sum(c), max(d) FROM (SELECT id, rank() OVER w AS a, sum(price) OVER w AS b, lag(k, 2) OVER (PARTITION BY c ORDER BY id) AS c, last_value(t) OVER (w GROUPS BETWEEN 1 PRECEDING AND 1 FOLLOWING) AS d FROM fact WINDOW w AS (PARTITION BY k % 1000 ORDER BY t)) q

SELECT sum(a * id), sum(b), sum(c), sum(d) FROM (SELECT id, ntile(7) OVER w AS a, count(*) FILTER (WHERE f > 0) OVER (w RANGE BETWEEN 2 PRECEDING AND 1 FOLLOWING) AS b, lead(price, 50000) OVER w AS c, sum(k) OVER () AS d FROM fact WINDOW w AS (ORDER BY id DESC)) q

SELECT count(*), sum(i), min(i) FROM generate_series(2147483647 - 900000, 2147483647, 3) i WHERE i % 2 = 0

SELECT count(*), sum(i), max(i) FROM generate_series(-9223372036854000000, -9223372036854775808, -7) i

SELECT i, (SELECT count(*) FROM generate_series(1, 30000) j WHERE j < i) FROM generate_series(5, 500000) i LIMIT 3

SELECT weight, sum((SELECT sum(price) FROM fact WHERE fact.k = dim.k AND fact.f > dim.weight)),
    sum((SELECT count(*) FROM fact WHERE fact.n = dim.n AND fact.id % 50 = dim.weight)), max((SELECT max(id) FROM fact WHERE fact.t = dim.t))
  FROM dim WHERE far < 120::int8 << 30 GROUP BY 1

SELECT count(*), sum(n) FROM (SELECT id FROM fact WHERE id + 0 <= 500) f, LATERAL generate_series(f.id, f.id + 499) n

SELECT count(*), sum(n) FROM (SELECT generate_series(id, id + 499) AS n FROM fact WHERE id + 0 <= 500) f

SELECT a + b FROM (SELECT weight AS a FROM dim WHERE far <= 1500::int8 << 30) d, generate_series(1, 400) b
  WHERE (SELECT a + b OFFSET 0) < 0 LIMIT 1000
