"""asyncpg uses binary formats only, and reads the catalog to build a codec for each type."""

import asyncio
import datetime
import decimal

import asyncpg

SCHEMA = """
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE DOMAIN amount AS numeric CHECK (VALUE >= 0);
CREATE TYPE line AS (mood mood, total amount);
CREATE TABLE events (id int PRIMARY KEY, lines public.line[], during daterange, hits int DEFAULT 0);
"""


async def types_and_copy(connection: asyncpg.Connection) -> None:
    during = asyncpg.Range(datetime.date(2024, 1, 1), datetime.date(2024, 2, 1))
    lines = [("glad", decimal.Decimal("1.50"))]
    await connection.executemany("INSERT INTO events VALUES ($1, $2, $3)", [(i, lines, during) for i in range(10)])
    row = await connection.fetchrow("SELECT lines, during FROM events WHERE id = any($1)", [3])
    assert ([tuple(line) for line in row["lines"]], row["during"]) == (lines, during)
    records = [(i,) for i in range(10, 1000)]
    assert await connection.copy_records_to_table("events", records=records, columns=["id"]) == "COPY 990"
    async with connection.transaction():
        ids = [row["id"] async for row in connection.cursor("SELECT id FROM events ORDER BY id", prefetch=64)]
    assert ids == list(range(1000))


async def cached_statement_after_ddl(connection: asyncpg.Connection) -> None:
    query = "SELECT * FROM events WHERE id = 1"
    assert len(await connection.fetchrow(query)) == 4
    await connection.execute("ALTER TABLE events ADD note text")
    assert len(await connection.fetchrow(query)) == 5


async def timeout(connection: asyncpg.Connection) -> None:
    try:
        await connection.execute("SELECT pg_sleep(200)", timeout=0.2)
        raise AssertionError("the statement is not cancelled")
    except asyncio.TimeoutError:
        assert await connection.fetchval("SELECT 1", timeout=30) == 1


async def main() -> None:
    async with asyncpg.create_pool(min_size=2, max_size=8) as pool:
        await pool.execute(SCHEMA)
        for check in (types_and_copy, cached_statement_after_ddl, timeout):
            async with pool.acquire() as connection:
                await check(connection)
        await asyncio.gather(*(pool.execute("UPDATE events SET hits = hits + 1 WHERE id = 1") for _ in range(50)))
        assert await pool.fetchval("SELECT hits FROM events WHERE id = 1") == 50


asyncio.run(main())
