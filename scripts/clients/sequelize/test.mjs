// Sequelize: sync and its catalog queries, associations, upserts and transactions.
import assert from 'node:assert/strict';
import { DataTypes, Op, Sequelize, UniqueConstraintError } from 'sequelize';

const db = new Sequelize(process.env.DATABASE_URL, { logging: false, timezone: '+02:00' });
const User = db.define('user', {
  email: { type: DataTypes.STRING, allowNull: false, unique: true, comment: 'for login' },
  role: { type: DataTypes.ENUM('admin', 'guest'), defaultValue: 'guest' },
  profile: DataTypes.JSONB,
}, { paranoid: true });
const Post = db.define('post', {
  tags: DataTypes.ARRAY(DataTypes.TEXT),
  pages: DataTypes.RANGE(DataTypes.INTEGER),
}, { indexes: [{ fields: ['tags'], using: 'gin' }] });
User.hasMany(Post, { onDelete: 'CASCADE' });

await db.sync({ force: true });
await User.create({ email: 'a@example.com', posts: [{ tags: ['x'], pages: [1, 5] }, { tags: ['y'] }] }, { include: Post });
await assert.rejects(User.create({ email: 'a@example.com' }), (error) => {
  assert.ok(error instanceof UniqueConstraintError);
  assert.deepEqual(error.fields, { email: 'a@example.com' });
  return true;
});
await User.upsert({ email: 'a@example.com', profile: { city: 'Oslo' } });
const where = { tags: { [Op.contains]: ['x'] }, pages: { [Op.contains]: 3 } };
const found = await User.findAndCountAll({ where: { 'profile.city': 'Oslo' }, include: { model: Post, where }, limit: 5 });
assert.deepEqual([found.count, found.rows[0].posts.length], [1, 1]);

for (const isNew of [true, false]) {
  assert.equal((await User.findOrCreate({ where: { email: 'b@example.com' } }))[1], isNew);
}
await assert.rejects(User.findOrCreate({ where: { role: 'admin' }, defaults: { email: 'b@example.com' } }), UniqueConstraintError);
await db.transaction(async (transaction) => {
  const user = await User.findOne({ where: { email: 'b@example.com' }, lock: true, transaction });
  await user.destroy({ transaction });
});
assert.deepEqual([await User.count(), await User.count({ paranoid: false })], [1, 2]);

const schema = db.getQueryInterface();
await schema.changeColumn('users', 'email', { type: DataTypes.TEXT, allowNull: false });
const { email, role } = await schema.describeTable('users');
assert.deepEqual([email.type, email.comment, role.special], ['TEXT', 'for login', ['admin', 'guest']]);
assert.equal((await schema.getForeignKeyReferencesForTable('posts'))[0].referencedTableName, 'users');
assert.deepEqual((await schema.showIndex('posts')).map((index) => index.name), ['posts_pkey', 'posts_tags']);
await db.drop({});
await db.close();
