"""psqlODBC through unixODBC: parameters, the catalog functions, and its savepoint before each statement."""

import datetime
import decimal
import os

import pyodbc

DSN = "Driver={{PostgreSQL Unicode}};Server={PGHOST};Port={PGPORT};Database={PGDATABASE};Uid={PGUSER};CommLog=0"
dsn = DSN.format(**os.environ)
connection = pyodbc.connect(dsn)
cursor = connection.cursor()
assert connection.getinfo(pyodbc.SQL_DBMS_VER).startswith("15.")
cursor.execute("CREATE TABLE customers (id int PRIMARY KEY, name varchar(40) NOT NULL UNIQUE)")
cursor.execute(
    """CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE,
       total numeric(10, 2), placed timestamp, scan bytea)"""
)
cursor.execute("CREATE VIEW totals AS SELECT customer, sum(total) FROM orders GROUP BY 1")
cursor.fast_executemany = True
cursor.executemany("INSERT INTO customers VALUES (?, ?)", [(i, f"Zoë {i}") for i in range(300)])
order = (7, decimal.Decimal("12.50"), datetime.datetime(2024, 2, 29, 12, 30), b"\0\xff")
cursor.execute("INSERT INTO orders (customer, total, placed, scan) VALUES (?, ?, ?, ?)", order)
try:
    cursor.execute("INSERT INTO customers VALUES (?, ?)", 1, "again")
    raise AssertionError("the duplicate is accepted")
except pyodbc.IntegrityError as error:
    assert error.args[0] == "23505"
connection.commit()
assert tuple(cursor.execute("SELECT customer, total, placed, scan FROM orders").fetchone()) == order
escapes = "SELECT {fn ucase(name)}, {fn year({d '2024-02-29'})} FROM customers WHERE id = ?"
assert cursor.execute(escapes, 7).fetchone()[1] == 2024

tables = {(row.table_name, row.table_type) for row in cursor.tables(schema="public")}
assert tables == {("customers", "TABLE"), ("orders", "TABLE"), ("totals", "VIEW")}, tables
columns = [(row.column_name, row.type_name, row.column_size, row.nullable) for row in cursor.columns("customers")]
assert columns == [("id", "int4", 10, 0), ("name", "varchar", 40, 0)], columns
assert [row[3] for row in cursor.primaryKeys("orders")] == ["id"]
keys = [(row[2], row[3], row[6], row[7]) for row in cursor.foreignKeys(foreignTable="orders")]
assert keys == [("customers", "id", "orders", "customer")], keys
assert {row[5] for row in cursor.statistics("customers")} >= {"customers_pkey", "customers_name_key"}
assert cursor.procedures(schema="public").fetchall() == []
connection.commit()

with pyodbc.connect(dsn + ";UseDeclareFetch=1;Fetch=50") as paged:
    assert [row.id for row in paged.execute("SELECT id FROM customers ORDER BY id")] == list(range(300))
