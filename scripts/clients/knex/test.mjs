// Knex: migrations with their lock table, the schema builder, and the query builder.
import assert from 'node:assert/strict';
import connect from 'knex';

const migrations = {
  '1_create': {
    up: (db) => db.schema
      .createTable('users', (table) => {
        table.increments();
        table.string('email', 40).notNullable().unique();
        table.enu('role', ['admin', 'guest'], { useNative: true, enumName: 'role' }).defaultTo('guest');
        table.jsonb('profile');
        table.timestamps(true, true);
      })
      .createTable('posts', (table) => {
        table.uuid('id').primary().defaultTo(db.fn.uuid());
        table.integer('user_id').references('users.id').onDelete('CASCADE').index();
        table.integer('likes').checkPositive();
      }),
    down: (db) => db.schema.dropTable('posts').dropTable('users').raw('DROP TYPE role'),
  },
  '2_alter': {
    up: (db) => db.schema.alterTable('users', (table) => {
      table.string('email', 200).notNullable().alter();
      table.renameColumn('profile', 'about');
    }),
    down: (db) => db.schema.alterTable('users', (table) => table.renameColumn('about', 'profile')),
  },
};
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: (name) => name,
  getMigration: async (name) => migrations[name],
};
const db = connect({ client: 'pg', connection: process.env.DATABASE_URL, migrations: { migrationSource } });

await db.migrate.latest();
assert.equal((await db('users').columnInfo()).email.maxLength, 200);
await db.transaction(async (tx) => {
  const [{ id }] = await tx('users').insert({ email: 'a@example.com' }, ['id']);
  await tx.batchInsert('posts', [1, 2, 3].map((likes) => ({ user_id: id, likes })), 2);
  await assert.rejects(tx.transaction((inner) => inner('posts').insert({ likes: 0 })), { code: '23514' });
  assert.equal((await tx('posts').forUpdate().skipLocked()).length, 3);
});
await db('users').insert({ email: 'a@example.com', about: { city: 'Oslo' } }).onConflict('email').merge(['about']);
const liked = await db('users').join('posts', 'user_id', 'users.id').whereJsonPath('about', '$.city', '=', 'Oslo')
  .groupBy('role').select('role').sum('likes');
assert.deepEqual(liked, [{ role: 'guest', sum: '6' }]);
await db.migrate.rollback(undefined, true);
assert.equal(await db.schema.hasTable('users'), false);
await db.destroy();
