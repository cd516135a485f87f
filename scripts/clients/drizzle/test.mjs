// drizzle-kit generates and applies a migration, and then finds the database equal to the schema.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { arrayContains } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { migrate } from 'drizzle-orm/node-postgres/migrator';
import * as schema from './schema.mjs';

const url = process.env.DATABASE_URL;
const kit = (...args) => execFileSync('drizzle-kit', [...args, '--dialect=postgresql'], { encoding: 'utf8' });
const db = drizzle(url, { schema });
const { users, posts } = schema;

kit('generate', '--schema=schema.mjs', '--out=migrations');
await migrate(db, { migrationsFolder: 'migrations' });
assert.match(kit('push', '--schema=schema.mjs', `--url=${url}`, '--verbose'), /No changes detected/);
kit('pull', `--url=${url}`, '--out=pulled');
assert.match(readFileSync('pulled/schema.ts', 'utf8'), /index\("posts_tags"\)\.using\("gin"/);

await db.transaction(async (tx) => {
  const [{ id }] = await tx.insert(users).values({ email: 'a@example.com' }).returning();
  await tx.insert(posts).values([{ author: id, tags: ['x'] }, { author: id, tags: ['y'] }]);
});
await db.insert(users).values({ email: 'a@example.com' })
  .onConflictDoUpdate({ target: users.email, set: { profile: { city: 'Oslo' } } });
const found = await db.query.users.findMany({
  columns: { role: true, profile: true },
  with: { posts: { columns: { tags: true }, where: arrayContains(posts.tags, ['y']), limit: 5 } },
});
assert.deepEqual(found, [{ role: 'guest', profile: { city: 'Oslo' }, posts: [{ tags: ['y'] }] }]);
await db.$client.end();
