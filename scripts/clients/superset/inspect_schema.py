"""Makes the calls by which Superset lists tables, describes one, and previews its rows."""

import os

import psycopg2
from superset.app import create_app

SCHEMA = """
CREATE TABLE customers (id int PRIMARY KEY);
CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, total numeric(10, 2), placed timestamptz);
CREATE INDEX orders_placed ON orders (placed);
CREATE VIEW large AS SELECT * FROM orders WHERE total > 100;
COMMENT ON TABLE orders IS 'what was sold';
INSERT INTO orders (total, placed) VALUES (1.5, '2024-02-29');
"""

with psycopg2.connect("") as connection:
    connection.cursor().execute(SCHEMA)

with create_app().app_context():
    from superset.databases.utils import get_table_metadata
    from superset.models.core import Database
    from superset.sql.parse import Table

    name = os.environ["PGDATABASE"]
    database = Database(database_name=name, sqlalchemy_uri=os.environ["DATABASE_URL"], extra="{}")
    assert name in database.get_all_catalog_names()
    assert "public" in database.get_all_schema_names(catalog=name)
    tables = database.get_all_table_names_in_schema(catalog=name, schema="public")
    assert {table[0] for table in tables} == {"customers", "orders"}, tables
    assert {view[0] for view in database.get_all_view_names_in_schema(catalog=name, schema="public")} == {"large"}

    orders = get_table_metadata(database, Table("orders", "public"))
    assert [column["type"] for column in orders["columns"]] == ["INTEGER", "INTEGER", "NUMERIC", "TIMESTAMP"], orders
    assert orders["comment"] == "what was sold"
    assert [key["referred_table"] for key in orders["foreignKeys"]] == ["customers"]
    assert "orders_placed" in [index["name"] for index in orders["indexes"]]
    assert len(database.get_df(orders["selectStar"])) == 1
