"""psycopg 2 interpolates parameters on the client, and parses every result from text."""

import datetime
import decimal
import io
import select
import uuid

import psycopg2
import psycopg2.errors
import psycopg2.extras as extras

connection = psycopg2.connect("")
cursor = connection.cursor()
cursor.execute("CREATE EXTENSION hstore; CREATE TYPE card AS (rank int, suit text)")
cursor.execute("CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE)")
connection.commit()
extras.register_uuid()
extras.register_hstore(connection)
extras.register_composite("card", connection)

values = (
    -(2**40),
    decimal.Decimal("1.10"),
    "Zoë's \\",
    datetime.datetime(2024, 2, 29, 12, tzinfo=datetime.timezone.utc),
    datetime.timedelta(days=-3, microseconds=5),
    uuid.uuid4(),
    [[1, None], [3, 4]],
    {"a": "1", "b": None},
)
for value in values:
    cursor.execute("SELECT %s", (value,))
    assert cursor.fetchone() == (value,), value
cursor.execute("SELECT %s::jsonb, %s, (8, 'hearts')::card", (extras.Json({"a": [1]}), b"\0\xff"))
document, binary, card = cursor.fetchone()
assert (document, bytes(binary), card.suit) == ({"a": [1]}, b"\0\xff", "hearts")

names = [(f"item {i}",) for i in range(500)]
ids = extras.execute_values(cursor, "INSERT INTO items (name) VALUES %s RETURNING id", names, fetch=True)
assert len(set(ids)) == 500
cursor.copy_from(io.StringIO("copied\n\\N\n"), "items", columns=("name",))
connection.commit()

try:
    cursor.execute("INSERT INTO items (name) VALUES ('copied')")
    raise AssertionError("the duplicate is accepted")
except psycopg2.errors.UniqueViolation as error:
    assert (error.diag.table_name, error.diag.constraint_name) == ("items", "items_name_key")
connection.rollback()

with connection.cursor("pages", scrollable=True, withhold=True) as pages:
    pages.execute("SELECT id FROM items ORDER BY id")
    first = pages.fetchmany(100)
    connection.commit()
    pages.scroll(0, mode="absolute")
    assert pages.fetchmany(100) == first
    assert len(pages.fetchall()) == 402
connection.commit()

connection.set_session(isolation_level="REPEATABLE READ", readonly=True)
cursor.execute("SELECT current_setting('transaction_isolation'), current_setting('transaction_read_only')")
assert cursor.fetchone() == ("repeatable read", "on")
connection.commit()

listener = psycopg2.connect("")
listener.autocommit = True
listener.cursor().execute("LISTEN jobs")
cursor.execute("NOTIFY jobs, 'ready'")
connection.commit()
select.select([listener], [], [], 30)
listener.poll()
assert [notification.payload for notification in listener.notifies] == ["ready"]
