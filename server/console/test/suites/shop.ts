// The tables that the suites share.

import type { SqlClient } from "../harness/client";

export async function createShop(sql: SqlClient): Promise<void> {
  await sql.run(`
    CREATE TABLE customers (customer_id int PRIMARY KEY, name text NOT NULL, city text);
    CREATE TABLE orders (
      order_id bigint PRIMARY KEY, customer_id int NOT NULL, placed date NOT NULL, total numeric(8, 2) NOT NULL,
      status text NOT NULL DEFAULT 'open');
    CREATE INDEX orders_by_customer ON orders (customer_id);
    INSERT INTO customers VALUES
      (1, 'Ada', 'London'), (2, 'Grace', 'New York'), (3, 'Edsger', 'Nuenen'), (4, 'Barbara', NULL);
    INSERT INTO orders
      SELECT n, 1 + n * n % 7 % 4, date '2026-01-01' + n % 60, 5 + n * 37 % 190, 'shipped'
      FROM generate_series(1, 600) n`);
}
