# A wholesale supplier workload modelled on TPC-C: its tables, five transaction types and transaction
# mix, at a smaller scale and without think times. It does not follow the TPC-C rules, so its figures
# are comparable only with each other. Sourced by scripts/bench-lib.sh, never run.

warehouses=4
# Each order has five items, one from each fifth of the ids, in ascending order, so that two orders
# cannot deadlock on stock rows.
items=1000

cat >"$work/order-new.sql" <<SQL
\set w random(1, $warehouses)
\set d random(1, 10)
\set c random(1, 300)
BEGIN;
SELECT tax FROM warehouse WHERE w = :w;
SELECT discount, last_name FROM customer WHERE w = :w AND d = :d AND c = :c;
UPDATE district SET next_o = next_o + 1 WHERE w = :w AND d = :d RETURNING next_o - 1 AS o \gset
INSERT INTO orders (w, d, o, c, at, lines) VALUES (:w, :d, :o, :c, CURRENT_TIMESTAMP, 5);
INSERT INTO new_order (w, d, o) VALUES (:w, :d, :o);
$(for line in 1 2 3 4 5; do cat <<LINE
\set i random($(((line - 1) * items / 5 + 1)), $((line * items / 5)))
\set quantity random(1, 10)
\set from case when random(1, 100) = 1 then random(1, $warehouses) else :w end
SELECT price FROM item WHERE i = :i \gset
\set amount :price * :quantity
UPDATE stock SET quantity = CASE WHEN quantity >= :quantity + 10 THEN quantity - :quantity ELSE quantity - :quantity + 91 END, sold = sold + :quantity, orders = orders + 1 WHERE w = :from AND i = :i;
INSERT INTO order_line (w, d, o, line, i, from_w, quantity, amount) VALUES (:w, :d, :o, $line, :i, :from, :quantity, :amount);
LINE
done)
COMMIT;
SQL
cat >"$work/order-pay.sql" <<SQL
\set w random(1, $warehouses)
\set d random(1, 10)
\set c random(1, 300)
\set amount random(100, 500000)
BEGIN;
UPDATE warehouse SET paid = paid + :amount WHERE w = :w RETURNING name;
UPDATE district SET paid = paid + :amount WHERE w = :w AND d = :d RETURNING name;
UPDATE customer SET balance = balance - :amount, payments = payments + 1 WHERE w = :w AND d = :d AND c = :c RETURNING last_name, balance;
INSERT INTO payment (w, d, c, amount, at) VALUES (:w, :d, :c, :amount, CURRENT_TIMESTAMP);
COMMIT;
SQL
cat >"$work/order-status.sql" <<SQL
\set w random(1, $warehouses)
\set d random(1, 10)
\set name random(0, 99)
\set c 0
\set o 0
BEGIN;
SELECT c, balance, first_name FROM customer WHERE w = :w AND d = :d AND last_name = 'name ' || :name::int ORDER BY first_name LIMIT 1 \aset
SELECT o, at, carrier FROM orders WHERE w = :w AND d = :d AND c = :c ORDER BY o DESC LIMIT 1 \aset
SELECT i, from_w, quantity, amount, delivered FROM order_line WHERE w = :w AND d = :d AND o = :o;
COMMIT;
SQL
cat >"$work/order-deliver.sql" <<SQL
\set w random(1, $warehouses)
\set d random(1, 10)
\set carrier random(1, 10)
\set o 0
BEGIN;
SELECT o FROM new_order WHERE w = :w AND d = :d ORDER BY o LIMIT 1 \aset
DELETE FROM new_order WHERE w = :w AND d = :d AND o = :o;
UPDATE orders SET carrier = :carrier WHERE w = :w AND d = :d AND o = :o;
UPDATE order_line SET delivered = CURRENT_TIMESTAMP WHERE w = :w AND d = :d AND o = :o;
UPDATE customer SET balance = balance + (SELECT coalesce(sum(amount), 0) FROM order_line WHERE w = :w AND d = :d AND o = :o) WHERE w = :w AND d = :d AND c = (SELECT c FROM orders WHERE w = :w AND d = :d AND o = :o);
COMMIT;
SQL
cat >"$work/order-stock.sql" <<SQL
\set w random(1, $warehouses)
\set d random(1, 10)
\set few random(10, 20)
BEGIN;
SELECT next_o AS o FROM district WHERE w = :w AND d = :d \gset
SELECT count(DISTINCT s.i) FROM order_line l JOIN stock s ON s.i = l.i WHERE l.w = :w AND l.d = :d AND l.o BETWEEN :o - 20 AND :o - 1 AND s.w = :w AND s.quantity < :few;
COMMIT;
SQL

# load_orders: creates and fills the tables on the server that libpq's variables name.
load_orders() {
  psql -Xq -v ON_ERROR_STOP=1 <<SQL
CREATE TABLE warehouse (w int PRIMARY KEY, name text NOT NULL, tax numeric(4,4) NOT NULL, paid bigint NOT NULL);
CREATE TABLE district (w int, d int, name text NOT NULL, next_o int NOT NULL, paid bigint NOT NULL, PRIMARY KEY (w, d));
CREATE TABLE customer (w int, d int, c int, last_name text NOT NULL, first_name text NOT NULL, discount numeric(4,4) NOT NULL,
  balance bigint NOT NULL, payments int NOT NULL, PRIMARY KEY (w, d, c));
CREATE INDEX ON customer (w, d, last_name, first_name);
CREATE TABLE payment (w int, d int, c int, amount bigint NOT NULL, at timestamptz NOT NULL);
CREATE TABLE item (i int PRIMARY KEY, name text NOT NULL, price int NOT NULL);
CREATE TABLE stock (w int, i int, quantity int NOT NULL, sold bigint NOT NULL, orders int NOT NULL, PRIMARY KEY (w, i));
CREATE TABLE orders (w int, d int, o int, c int NOT NULL, at timestamptz NOT NULL, carrier int, lines int NOT NULL, PRIMARY KEY (w, d, o));
CREATE INDEX ON orders (w, d, c, o);
CREATE TABLE new_order (w int, d int, o int, PRIMARY KEY (w, d, o));
CREATE TABLE order_line (w int, d int, o int, line int, i int NOT NULL, from_w int NOT NULL, delivered timestamptz,
  quantity int NOT NULL, amount bigint NOT NULL, PRIMARY KEY (w, d, o, line));
INSERT INTO warehouse SELECT w, 'warehouse ' || w, 0.1, 0 FROM generate_series(1, $warehouses) w;
INSERT INTO district SELECT w, d, 'district ' || d, 1, 0 FROM generate_series(1, $warehouses) w, generate_series(1, 10) d;
INSERT INTO customer SELECT w, d, c, 'name ' || c % 100, 'first ' || c, 0.05, 0, 0
  FROM generate_series(1, $warehouses) w, generate_series(1, 10) d, generate_series(1, 300) c;
INSERT INTO item SELECT i, 'item ' || i, 100 + i * 7 FROM generate_series(1, $items) i;
INSERT INTO stock SELECT w, i, 50, 0, 0 FROM generate_series(1, $warehouses) w, generate_series(1, $items) i;
SQL
}
