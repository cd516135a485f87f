// TypeORM compares its entities with the catalog. After a synchronization it must find no difference.
import assert from 'node:assert/strict';
import { DataSource, EntitySchema, JsonContains } from 'typeorm';

const entities = (extraColumns) => [
  new EntitySchema({
    name: 'user',
    columns: {
      id: { type: 'uuid', primary: true, generated: 'uuid' },
      email: { type: 'varchar', length: 80, unique: true, comment: 'for login' },
      role: { type: 'enum', enum: ['admin', 'guest'], default: 'guest' },
      profile: { type: 'jsonb', default: {} },
      created: { type: 'timestamptz', createDate: true },
      ...extraColumns,
    },
    relations: { posts: { type: 'one-to-many', target: 'post', inverseSide: 'user', cascade: true } },
  }),
  new EntitySchema({
    name: 'post',
    columns: {
      id: { type: 'int', primary: true, generated: true },
      price: { type: 'numeric', precision: 10, scale: 2 },
      tags: { type: 'text', array: true, default: '{}' },
    },
    relations: { user: { type: 'many-to-one', target: 'user', onDelete: 'CASCADE' } },
    indices: [{ columns: ['price'], where: 'price > 0' }],
    checks: [{ expression: 'price >= 0' }],
  }),
];

async function open(extraColumns) {
  const options = { type: 'postgres', url: process.env.DATABASE_URL, synchronize: true };
  const source = await new DataSource({ ...options, entities: entities(extraColumns) }).initialize();
  assert.deepEqual((await source.driver.createSchemaBuilder().log()).upQueries, []);
  return source;
}

let db = await open({});
await db.manager.save('user', { email: 'a@example.com', posts: [{ price: 1.5 }, { price: 2 }] });
await db.manager.upsert('user', { email: 'a@example.com', profile: { city: 'Oslo' } }, ['email']);
await db.destroy();

db = await open({ visits: { type: 'int', default: 0 }, role: { type: 'enum', enum: ['guest', 'owner'], default: 'guest' } });
await db.transaction(async (manager) => {
  const { id } = await manager.findOne('user', { where: { role: 'guest' }, lock: { mode: 'pessimistic_write' } });
  await manager.increment('user', { id }, 'visits', 2);
});
const [[user], count] = await db.manager.findAndCount('user', {
  where: { profile: JsonContains({ city: 'Oslo' }) },
  relations: { posts: true },
  take: 10,
});
assert.deepEqual([count, user.visits, user.posts.map((post) => post.price).sort()], [1, 2, ['1.50', '2.00']]);
await db.dropDatabase();
assert.equal(await db.createQueryRunner().hasTable('post'), false);
await db.destroy();
