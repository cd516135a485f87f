CREATE TABLE users (id int8 PRIMARY KEY, email text UNIQUE, name varchar(20), age int);
CREATE TABLE orders (id int8 PRIMARY KEY, user_id int8, status text, total numeric, at timestamptz);
CREATE TABLE items (id int8 PRIMARY KEY, order_id int8, parent_id int8, quantity int);
CREATE TABLE events (at int, user_id int8) PARTITION BY RANGE (at);
CREATE TABLE old_events PARTITION OF events FOR VALUES FROM (0) TO (2000);
CREATE TABLE new_events PARTITION OF events FOR VALUES FROM (2000) TO (9000);
INSERT INTO users SELECT i, i || '@example.com', 'n' || i, i % 70 FROM generate_series(1, 2000) i;
INSERT INTO orders SELECT i, 1 + i % 2000, CASE i % 200 WHEN 0 THEN 'new' ELSE 'done' END, i % 97,
    timestamptz '2025-01-01' + i * interval '1 hour' FROM generate_series(1, 6000) i;
INSERT INTO items SELECT i, 1 + i / 2, CASE WHEN i % 4 > 0 THEN i - 1 END, i % 5 FROM generate_series(1, 8000) i;
INSERT INTO events SELECT i, i % 2000 FROM generate_series(1, 4000) i;
CREATE INDEX ON users (name);
CREATE INDEX ON orders (user_id);
CREATE INDEX ON orders (at, id);
CREATE INDEX ON orders (total) WHERE status = 'new';
CREATE INDEX ON items (order_id);
CREATE INDEX ON items (parent_id);
CREATE INDEX ON events (at);
CREATE INDEX ON events (user_id);
CREATE FUNCTION orders_in(wanted text) RETURNS SETOF orders LANGUAGE sql STABLE
    AS 'SELECT * FROM orders WHERE status = wanted';
CREATE ROLE buyer;
GRANT SELECT ON users, orders TO buyer;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON orders USING (user_id IN (SELECT id FROM users WHERE name = 'n7'));
