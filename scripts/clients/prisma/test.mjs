// Prisma creates the tables of a schema, finds them in sync, and queries them through its generated client.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { PrismaPg } from '@prisma/adapter-pg';

const prisma = (...args) => execFileSync('prisma', args, { encoding: 'utf8' });
prisma('generate');
prisma('db', 'push', '--skip-generate');
assert.match(prisma('db', 'push', '--skip-generate'), /already in sync/);

const { PrismaClient } = await import('./client/index.js');
const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
const email = 'a@example.com';
await db.user.create({ data: { email, posts: { create: [{ price: 1.5, tags: ['x'] }, { price: 2, tags: ['y'] }] } } });
await assert.rejects(db.user.create({ data: { email } }), { code: 'P2002' });
await db.$transaction(async (tx) => {
  await tx.user.upsert({ where: { email }, create: { email }, update: { profile: { city: 'Oslo' } } });
  await tx.post.updateMany({ where: { tags: { has: 'y' } }, data: { price: { increment: 1 } } });
});
const found = await db.user.findMany({
  where: { profile: { path: ['city'], equals: 'Oslo' }, posts: { some: { price: 3 } } },
  select: { role: true, _count: { select: { posts: true } } },
});
assert.deepEqual(found, [{ role: 'GUEST', _count: { posts: 2 } }]);
assert.equal((await db.post.aggregate({ _sum: { price: true } }))._sum.price.toString(), '4.5');
await db.user.delete({ where: { email } });
assert.equal(await db.post.count(), 0);
await db.$disconnect();
