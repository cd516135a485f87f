import { relations } from 'drizzle-orm';
import { index, integer, jsonb, pgEnum, pgTable, serial, text, timestamp, varchar } from 'drizzle-orm/pg-core';

export const role = pgEnum('role', ['admin', 'guest']);
export const users = pgTable('users', {
  id: integer().primaryKey().generatedAlwaysAsIdentity(),
  email: varchar({ length: 80 }).notNull().unique(),
  role: role().default('guest'),
  profile: jsonb(),
  created: timestamp({ withTimezone: true }).defaultNow(),
});
export const posts = pgTable('posts', {
  id: serial().primaryKey(),
  author: integer().references(() => users.id, { onDelete: 'cascade' }),
  tags: text().array(),
}, (table) => [index('posts_tags').using('gin', table.tags)]);
export const usersRelations = relations(users, ({ many }) => ({ posts: many(posts) }));
export const postsRelations = relations(posts, ({ one }) => ({
  user: one(users, { fields: [posts.author], references: [users.id] }),
}));
