"""Tests typical application use of psycopg 3 against the server at PGHOST and PGPORT.

Prints one line per check, then the totals; exits with 1 if a check failed.
"""

import datetime
import decimal
import ipaddress
import os
import socket
import struct
import struct
import sys
import traceback
import uuid

import psycopg
from psycopg import errors
from psycopg.types.enum import EnumInfo, register_enum
from psycopg.types.json import Jsonb

CHECKS = []


def check(function):
    """Registers a check; it gets a connection of its own in autocommit mode."""
    CHECKS.append(function)
    return function


def fails_with(expected, connection, statement, parameters=None):
    """The statement must fail with exactly this class of error."""
    try:
        connection.execute(statement, parameters)
    except expected:
        return
    raise AssertionError(f"{statement}: no {expected.__name__}")


@check
def connects_and_names_its_version(connection):
    assert connection.info.server_version >= 150000
    assert connection.info.encoding == "utf-8"
    assert connection.execute("SELECT 1").fetchone() == (1,)


@check
def enums_and_addresses_travel_in_binary(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TYPE py_size AS ENUM ('small', 'large')")
    info = EnumInfo.fetch(connection, "py_size")
    register_enum(info, connection)
    small, large = info.enum
    values = (large, [small, None], ipaddress.ip_interface("::1/64"), ipaddress.ip_network("10.0.0.0/8"))
    assert connection.execute("SELECT %b, %b, %b, %b", values, binary=True).fetchone() == values
    # The label is newer than the prepared statement.
    compare = "SELECT %t::py_size < 'large'"
    assert connection.execute(compare, ["large"], prepare=True).fetchone() == (False,)
    with psycopg.connect(connection.info.dsn, autocommit=True) as other:
        other.execute("ALTER TYPE py_size ADD VALUE 'medium' AFTER 'small'")
    assert connection.execute(compare, ["medium"], prepare=True).fetchone() == (True,)
    connection.execute("DROP TYPE py_size")


@check
def parameters_of_many_types_return_unchanged(connection):
    moment = datetime.datetime(2024, 2, 29, 12, 30, 15, 123456, tzinfo=datetime.timezone.utc)
    values = [
        ("int4", 7),
        ("int8", 2**40),
        ("int2", -3),
        ("float8", 1.5),
        ("numeric", decimal.Decimal("12345678901234567890.123456789")),
        ("text", "Zoë's \\ „quote“"),
        ("bool", True),
        ("bytea", b"\x00\xff\\"),
        ("date", datetime.date(1999, 12, 31)),
        ("time", datetime.time(23, 59, 58, 1)),
        ("timestamp", moment.replace(tzinfo=None)),
        ("timestamptz", moment),
        ("interval", datetime.timedelta(days=3, seconds=61)),
        ("uuid", uuid.UUID("0e37df36-f698-11e6-8dd4-cb9ced3df976")),
    ]
    for binary in (False, True):
        for name, value in values:
            cursor = connection.cursor(binary=binary)
            got = cursor.execute(f"SELECT %s::{name}", (value,)).fetchone()[0]
            assert got == value, f"{name}, binary={binary}: {got!r} is not {value!r}"
        cursor = connection.cursor(binary=binary)
        assert cursor.execute("SELECT %s::text IS NULL", (None,)).fetchone() == (True,)
        got = cursor.execute("SELECT %s::jsonb", (Jsonb({"a": [1, None]}),)).fetchone()[0]
        assert got == {"a": [1, None]}, got


@check
def binary_parameters_work_in_a_table(connection):
    connection.execute("CREATE TABLE py_b (id int PRIMARY KEY, v text, n numeric(10,2))")
    statement = "INSERT INTO py_b VALUES (%b, %b, %b)"
    connection.execute(statement, (1, "one", decimal.Decimal("1.25")))
    row = connection.execute("SELECT v, n FROM py_b WHERE id = %b", (1,)).fetchone()
    assert row == ("one", decimal.Decimal("1.25")), row


@check
def executemany_returns_every_row(connection):
    connection.execute("CREATE TABLE py_m (id int PRIMARY KEY, v text)")
    cursor = connection.cursor()
    rows = [(i, f"v{i}") for i in range(200)]
    cursor.executemany("INSERT INTO py_m VALUES (%s, %s) RETURNING id", rows, returning=True)
    ids = []
    while True:
        ids.extend(row[0] for row in cursor.fetchall())
        if not cursor.nextset():
            break
    assert ids == list(range(200)), ids[:5]
    assert connection.execute("SELECT count(*) FROM py_m").fetchone() == (200,)


@check
def a_pipeline_keeps_order_and_survives_an_error(connection):
    connection.execute("CREATE TABLE py_p (id int PRIMARY KEY)")
    with connection.pipeline():
        cursors = [connection.execute("SELECT %s::int", (i,)) for i in range(20)]
        assert [cursor.fetchone()[0] for cursor in cursors] == list(range(20))
    try:
        with connection.pipeline():
            connection.execute("INSERT INTO py_p VALUES (1)")
            connection.execute("INSERT INTO py_p VALUES (1)")
        raise AssertionError("a duplicate key went through")
    except errors.UniqueViolation:
        pass
    assert connection.execute("SELECT 1").fetchone() == (1,)


@check
def a_transaction_rolls_back_and_savepoints_nest(connection):
    connection.execute("CREATE TABLE py_t (id int)")
    try:
        with connection.transaction():
            connection.execute("INSERT INTO py_t VALUES (1)")
            raise RuntimeError("stop")
    except RuntimeError:
        pass
    assert connection.execute("SELECT count(*) FROM py_t").fetchone() == (0,)
    with connection.transaction():
        connection.execute("INSERT INTO py_t VALUES (2)")
        try:
            with connection.transaction():
                connection.execute("INSERT INTO py_t VALUES (3)")
                connection.execute("SELECT 1/0")
        except errors.DivisionByZero:
            pass
        connection.execute("INSERT INTO py_t VALUES (4)")
    ids = connection.execute("SELECT id FROM py_t ORDER BY id").fetchall()
    assert ids == [(2,), (4,)], ids


@check
def errors_carry_the_right_class(connection):
    connection.execute("CREATE TABLE py_e (id int PRIMARY KEY, v text NOT NULL)")
    connection.execute("INSERT INTO py_e VALUES (1, 'x')")
    fails_with(errors.UniqueViolation, connection, "INSERT INTO py_e VALUES (1, 'y')")
    fails_with(errors.NotNullViolation, connection, "INSERT INTO py_e VALUES (2, NULL)")
    fails_with(errors.UndefinedTable, connection, "SELECT * FROM py_nowhere")
    fails_with(errors.UndefinedColumn, connection, "SELECT nothing FROM py_e")
    fails_with(errors.SyntaxError, connection, "SELEC 1")
    fails_with(errors.DivisionByZero, connection, "SELECT 1/%s::int", (0,))
    fails_with(errors.NumericValueOutOfRange, connection, "SELECT %s::int4", (2**40,))
    fails_with(errors.InvalidTextRepresentation, connection, "SELECT %s::int", ("abc",))
    fails_with(errors.InvalidDatetimeFormat, connection, "SELECT 'tomorrowish'::date")
    with psycopg.connect() as other:
        try:
            other.execute("SELECT 1/0")
        except errors.DivisionByZero:
            pass
        fails_with(errors.InFailedSqlTransaction, other, "SELECT 1")
        other.rollback()


@check
def a_prepared_statement_is_executed_again(connection):
    connection.prepare_threshold = 1
    connection.execute("CREATE TABLE py_r (id int PRIMARY KEY, v int)")
    for i in range(20):
        connection.execute("INSERT INTO py_r VALUES (%s, %s)", (i, i * i))
    for i in range(20):
        row = connection.execute("SELECT v FROM py_r WHERE id = %s", (i,)).fetchone()
        assert row == (i * i,), row
    # The table changes under the prepared statement.
    connection.execute("ALTER TABLE py_r ADD COLUMN w int DEFAULT 5")
    assert connection.execute("SELECT w FROM py_r WHERE id = %s", (3,)).fetchone() == (5,)


@check
def a_large_result_streams(connection):
    cursor = connection.cursor()
    total = 0
    for (number,) in cursor.stream("SELECT g FROM generate_series(1, 50000) g"):
        total += number
    assert total == 50000 * 50001 // 2, total


@check
def copy_goes_both_ways(connection):
    connection.execute("CREATE TABLE py_c (id int PRIMARY KEY, v text, d date)")
    rows = [(i, None if i % 7 == 0 else f"tab\t{i}", datetime.date(2024, 1, 1)) for i in range(500)]
    with connection.cursor().copy("COPY py_c (id, v, d) FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)
    with connection.cursor().copy("COPY py_c TO STDOUT") as copy:
        copy.set_types(["int4", "text", "date"])
        assert sorted(copy.rows()) == sorted(rows, key=lambda row: row[0])


@check
def a_named_cursor_is_described_and_fetched(connection: psycopg.Connection) -> None:
    with connection.transaction(), connection.cursor("py_cursor") as cursor:
        cursor.execute("SELECT g FROM generate_series(1, %s::int) g", [250])
        assert [column.name for column in cursor.description] == ["g"]
        assert list(cursor) == [(g,) for g in range(1, 251)]


@check
def explain_takes_parameters(connection: psycopg.Connection) -> None:
    query = "EXPLAIN ANALYZE SELECT g FROM generate_series(1, %s::int) g"
    plan = connection.execute(query, [137]).fetchall()
    assert any("137" in line for (line,) in plan), plan


@check
def text_travels_in_the_client_encoding(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_c (v text)")
    # The second byte of ソ in SJIS is a backslash.
    for encoding, text in [("LATIN1", "naïve"), ("WIN1251", "щука"), ("SJIS", "ソ")]:
        with psycopg.connect(autocommit=True, client_encoding=encoding) as other:
            other.execute(f"INSERT INTO py_c VALUES ('{text}'), (%t), (%b)", [text, text])
            with other.cursor().copy("COPY py_c FROM STDIN") as copy:
                copy.write(f"{text}\n")
            assert connection.execute("TABLE py_c").fetchall() == [(text,)] * 4
            for binary in (False, True):
                cursor = other.execute(f'SELECT DISTINCT v AS "{text}" FROM py_c', binary=binary)
                assert cursor.fetchall() == [(text,)] and cursor.description[0].name == text
            fails_with(psycopg.errors.UntranslatableCharacter, other, "SELECT chr(8365)")
        connection.execute("DELETE FROM py_c")


@check
def binary_copy_reads_row_by_row(connection: psycopg.Connection) -> None:
    for count in (0, 2):
        with connection.cursor().copy(f"COPY (SELECT generate_series(1, {count})) TO STDOUT (FORMAT binary)") as copy:
            copy.set_types(["int4"])
            assert list(copy.rows()) == [(n + 1,) for n in range(count)]


@check
def a_stale_prepared_statement_names_the_routine(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_t (a int)")
    connection.execute("SELECT * FROM py_t", prepare=True)
    assert connection.execute("SELECT statement, from_sql FROM pg_prepared_statements").fetchall() == [
        ("SELECT * FROM py_t", False)
    ]
    with psycopg.connect(autocommit=True) as other:
        other.execute("ALTER TABLE py_t ADD b int")
    try:
        connection.execute("SELECT * FROM py_t", prepare=True)
    except errors.FeatureNotSupported as error:
        assert error.diag.source_function == "RevalidateCachedQuery"
    else:
        raise AssertionError("the stale statement has run")


@check
def explain_returns_json(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_t (a int); INSERT INTO py_t VALUES (1), (2)")
    [(report,)] = connection.execute("EXPLAIN (ANALYZE, FORMAT JSON) SELECT a FROM py_t WHERE a > 1 ORDER BY a")
    root = report[0]["Plan"]
    [scan] = root["Plans"]
    assert (root["Node Type"], root["Actual Rows"]) == ("Sort", 1) and report[0]["Execution Time"] >= 0
    assert (scan["Node Type"], scan["Relation Name"], scan["Filter"]) == ("Seq Scan", "py_t", "(a > 1)")
    [(report,)] = connection.execute("EXPLAIN (FORMAT JSON) DELETE FROM py_t")
    assert report[0]["Plan"]["Operation"] == "Delete"


@check
def a_binary_row_names_the_domains_of_its_attributes(connection: psycopg.Connection) -> None:
    with connection.transaction(force_rollback=True):
        connection.execute("CREATE DOMAIN py_count AS int; CREATE TYPE py_row AS (n py_count)")
        [(domain,)] = connection.execute("SELECT 'py_count'::regtype::oid")
        [(row,)] = connection.execute("SELECT '(7)'::py_row", binary=True)
        assert row == struct.pack("!iIii", 1, domain, 4, 7)


def message(kind: bytes, *fields: bytes) -> bytes:
    body = b"".join(fields)
    return kind + struct.pack("!i", len(body) + 4) + body


def exchange(connection: psycopg.Connection, *messages: bytes) -> list[str | bytes]:
    """Sends messages that libpq has no call for, up to one Sync or Query.

    Returns the first value of each row, the command tags, the SQLSTATEs, and "suspended".
    """
    answers: list[str | bytes] = []
    with socket.socket(fileno=os.dup(connection.fileno())) as raw:
        raw.settimeout(30)
        raw.sendall(b"".join(messages))
        with raw.makefile("rb") as reader:
            while True:
                kind, length = struct.unpack("!ci", reader.read(5))
                body = reader.read(length - 4)
                if kind == b"Z":
                    return answers
                if kind == b"D":
                    answers.append(body[6:])
                elif kind == b"C":
                    answers.append(body[:-1].decode())
                elif kind == b"E":
                    answers.append(body.split(b"\0C")[1][:5].decode())
                elif kind == b"s":
                    answers.append("suspended")


@check
def portals_and_cursors_share_their_names(_: psycopg.Connection) -> None:
    with psycopg.connect(autocommit=True, sslmode="disable") as plain:
        def sql(text: str) -> list[str | bytes]:
            return exchange(plain, message(b"Q", text.encode(), b"\0"))

        def execute(portal: bytes, rows: int) -> list[str | bytes]:
            return exchange(plain, message(b"E", portal, b"\0", struct.pack("!i", rows)), message(b"S"))

        sql("BEGIN")
        parse = message(b"P", b"\0SELECT generate_series(1, 6)\0\0\0")
        binds = [message(b"B", name, bytes(8)) for name in (b"p", b"q", b"r")]
        assert exchange(plain, parse, *binds, message(b"S")) == []
        assert execute(b"p", 2) == [b"1", b"2", "suspended"]
        assert sql("MOVE 1 p; FETCH ABSOLUTE 4 p") == ["MOVE 1", b"4", "FETCH 1"]
        assert execute(b"p", 1) == [b"5", "suspended"]
        assert execute(b"p", 0) == [b"6", "SELECT 1"]
        assert sql("FETCH 1 q; CLOSE q") == [b"1", "FETCH 1", "CLOSE CURSOR"]
        # A portal outlives the errors of later savepoints.
        assert execute(b"r", 1) == [b"1", "suspended"]
        sql("SAVEPOINT s")
        assert execute(b"q", 1) == ["34000"]
        assert execute(b"r", 1) == ["25P02"]
        sql("ROLLBACK TO s")
        assert execute(b"r", 1) == [b"2", "suspended"]
        sql("DECLARE c BINARY CURSOR FOR SELECT generate_series(1, 3)")
        assert sql("FETCH c") == [struct.pack("!i", 1), "FETCH 1"]
        exchange(plain, message(b"C", b"Pc\0"), message(b"S"))
        assert sql("FETCH c") == ["34000"]
        sql("ROLLBACK")


@check
def policies_hide_rows_from_copy_and_from_errors(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_t (a int UNIQUE); INSERT INTO py_t VALUES (1), (2)")
    connection.execute("DROP ROLE IF EXISTS py_tenant; CREATE ROLE py_tenant; GRANT ALL ON py_t TO py_tenant")
    connection.execute("ALTER TABLE py_t ENABLE ROW LEVEL SECURITY")
    connection.execute("CREATE POLICY p ON py_t USING (a = 1) WITH CHECK (true); SET ROLE py_tenant")
    with connection.cursor().copy("COPY py_t TO STDOUT") as copy:
        assert list(copy.rows()) == [("1",)]
    fails_with(errors.FeatureNotSupported, connection, "COPY py_t FROM STDIN")
    try:
        connection.execute("UPDATE py_t SET a = 2")
    except errors.UniqueViolation as error:
        assert error.diag.message_detail is None
    else:
        raise AssertionError("the hidden row has not conflicted")
    connection.execute("RESET ROLE; DROP TABLE py_t; DROP ROLE py_tenant")


@check
def a_renamed_role_keeps_its_sessions(connection: psycopg.Connection) -> None:
    connection.execute("DROP ROLE IF EXISTS py_old, py_new; CREATE USER py_old CONNECTION LIMIT 1")
    with psycopg.connect(user="py_old", dbname=connection.info.dbname) as first:
        connection.execute("ALTER ROLE py_old RENAME TO py_new")
        listed = "SELECT usename FROM pg_stat_activity WHERE pid = %s"
        assert connection.execute(listed, [first.info.backend_pid]).fetchall() == [("py_new",)]
        try:
            psycopg.connect(user="py_new", dbname=connection.info.dbname).close()
        except psycopg.OperationalError as error:
            assert "too many connections" in str(error), error
        else:
            raise AssertionError("the limit has not counted the first session")
    connection.execute("DROP ROLE py_new")


@check
def notifications_do_not_renew_the_idle_timeout(connection: psycopg.Connection) -> None:
    with psycopg.connect(autocommit=True) as listener:
        listener.execute("LISTEN py_ticks; SET idle_session_timeout = 1000")
        try:
            for _ in range(300):
                connection.execute("NOTIFY py_ticks")
                list(listener.notifies(timeout=0.1))
        except psycopg.OperationalError:
            return
    raise AssertionError("the session has outlived its timeout")


def list_tables(connection: psycopg.Connection, pattern: str) -> None:
    connection.execute("SELECT relname FROM pg_class WHERE relname LIKE %s", (pattern,)).fetchall()


@check
def schema_changes_of_others_fail_no_unrelated_transaction(connection: psycopg.Connection) -> None:
    with psycopg.connect() as builder:
        list_tables(builder, "py\\_t")
        connection.execute("CREATE TABLE py_b (n int)")
        builder.execute("CREATE TABLE py_t (n int)")
        builder.commit()

        builder.execute("CREATE TEMP TABLE staged (n serial, note text)")
        builder.execute("INSERT INTO staged (note) VALUES ('a'), ('b')")
        list_tables(builder, "py\\_t")
        builder.execute("INSERT INTO py_t SELECT n FROM staged")
        connection.execute("DROP TABLE py_b")
        builder.commit()
        assert builder.execute("INSERT INTO staged DEFAULT VALUES RETURNING n").fetchone() == (3,)
        assert builder.execute("SELECT count(*), sum(n) FROM py_t").fetchone() == (2, 3)
        builder.commit()

        list_tables(builder, "py\\_b")
        connection.execute("CREATE TABLE py_b (n int)")
        builder.execute("DROP TABLE py_t")
        builder.commit()
        assert connection.execute("SELECT to_regclass('py_t')").fetchone() == (None,)


@check
def explain_shows_which_columns_an_outer_join_pads(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_t (id int PRIMARY KEY, parent int)")
    query = "SELECT b.id, a.id FROM py_t a LEFT JOIN py_t b ON b.id = a.parent"
    (((explained,),),) = connection.execute(f"EXPLAIN (VERBOSE, FORMAT JSON) {query}").fetchall()
    plan = explained["Plan"]
    inner = next(child for child in plan["Plans"] if child["Parent Relationship"] == "Inner")
    assert plan["Join Type"] == "Left", plan
    assert [column in inner["Output"] for column in plan["Output"]] == [True, False], plan


@check
def hints_name_the_nearest_columns(connection: psycopg.Connection) -> None:
    connection.execute("CREATE TABLE py_t (total int, note text)")
    for query, meant in (
        ("SELECT (SELECT nota) FROM py_t", 'the column "py_t.note"'),
        ("SELECT totl FROM py_t a, py_t b", 'the column "a.total" or the column "b.total"'),
        ("SELECT totl FROM py_t a, py_t b, py_t c", None),
    ):
        try:
            connection.execute(query)
            raise AssertionError(f"{query} has succeeded")
        except errors.UndefinedColumn as error:
            assert error.diag.message_hint == (meant and f"Perhaps you meant to reference {meant}."), query


@check
def a_simple_query_drops_the_unnamed_statement(connection: psycopg.Connection) -> None:
    connection.pgconn.prepare(b"", b"SELECT 1")
    connection.pgconn.exec_(b"SELECT 2")
    assert connection.pgconn.exec_prepared(b"", []).error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"26000"


@check
def the_ctid_of_any_key_fits_the_binary_format(connection: psycopg.Connection) -> None:
    for key in ("", "PRIMARY KEY"):
        connection.execute(f"CREATE TABLE py_t (name text {key})")
        connection.execute("INSERT INTO py_t VALUES ('a long key'), ('another long key')")
        (place,) = connection.execute("SELECT ctid FROM py_t WHERE name = 'a long key'", binary=True).fetchone()
        block, offset = struct.unpack("!IH", place)
        deleted = connection.execute("DELETE FROM py_t WHERE ctid = %s RETURNING name", [f"({block},{offset})"])
        assert deleted.fetchall() == [("a long key",)]
        connection.execute("DROP TABLE py_t")


def clean(connection):
    for letter in "bmptrec":
        connection.execute(f"DROP TABLE IF EXISTS py_{letter}")


def main():
    failed = 0
    for function in CHECKS:
        name = function.__name__.replace("_", " ")
        try:
            with psycopg.connect(autocommit=True) as connection:
                clean(connection)
                function(connection)
            print(f"  ok      {name}")
        except Exception as error:  # noqa: BLE001 - every kind of failure is a failed check
            failed += 1
            print(f"  FAILED  {name}: {type(error).__name__}: {error}")
            if "-v" in sys.argv:
                traceback.print_exc()
    print(f"psycopg {psycopg.__version__}: {len(CHECKS) - failed} passed, {failed} failed")
    return 1 if failed else 0


sys.exit(main())
