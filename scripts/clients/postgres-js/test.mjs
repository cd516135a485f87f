// postgres.js pipelines its statements, prepares each one, and reads the array types when it connects.
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import postgres from 'postgres';

const sql = postgres(process.env.DATABASE_URL, { max: 4 });
await sql`CREATE TABLE items (id int PRIMARY KEY, tags text[], data jsonb, at timestamptz)`;
const item = { id: 0, tags: ['a,b', '"'], data: { a: [1] }, at: new Date(1709209815123) };
assert.deepEqual((await sql`INSERT INTO items ${sql(item)} RETURNING *`)[0], item);

const ids = Array.from({ length: 200 }, (_, i) => i + 1);
await Promise.all(ids.map((id) => sql`INSERT INTO items (id) VALUES (${id})`));
await pipeline(Readable.from(['201\n202\n']), await sql`COPY items (id) FROM STDIN`.writable());
let seen = 0;
for await (const rows of sql`SELECT id FROM items`.cursor(50)) seen += rows.length;
assert.equal(seen, 203);

await sql.begin(async (tx) => {
  const duplicate = tx.savepoint((inner) => inner`INSERT INTO items (id) VALUES (1)`);
  await assert.rejects(duplicate, { code: '23505', constraint_name: 'items_pkey' });
  assert.equal((await tx`DELETE FROM items WHERE id IN ${tx([1, 2])}`).count, 2);
});

// The driver prepares the statement again when the error names the routine that PostgreSQL names.
const single = await sql.reserve();
const width = async () => Object.keys((await single`SELECT * FROM items WHERE id = ${0}`)[0]).length;
assert.equal(await width(), 4);
await sql`ALTER TABLE items ADD note text`;
assert.equal(await width(), 5);
single.release();

const heard = new Promise((resolve) => sql.listen('jobs', resolve, () => sql.notify('jobs', 'ready')));
assert.equal(await heard, 'ready');
await sql.end();
