# shellcheck shell=bash
# Payload (TypeScript, Drizzle): four editors write, translate and publish pages with versions, and run the jobs that they queue.
from_npm payload@3.97.0 @payloadcms/db-postgres@3.97.0 graphql@16
cat >site.mjs <<'END'
import assert from 'node:assert';
import {buildConfig, getPayload} from 'payload';
import {postgresAdapter} from '@payloadcms/db-postgres';
const [, , job, editor] = process.argv, collection = 'pages', text = name => ({name, type: 'text'});
const payload = await getPayload({config: buildConfig({
  secret: 'secret', telemetry: false, typescript: {autoGenerate: false}, localization: {locales: ['en', 'de'], defaultLocale: 'en'},
  db: postgresAdapter({pool: {connectionString: `postgres://${process.env.ADDRESS}`}, push: job !== 'write'}),
  collections: [{slug: 'topics', fields: [text('name'), {name: 'pages', type: 'join', collection, on: 'topics'}]}, {
    slug: collection, versions: {drafts: true, maxPerDoc: 2}, fields: [
      {...text('title'), localized: true}, {name: 'rank', type: 'number', index: true}, {name: 'extra', type: 'json'},
      {name: 'topics', type: 'relationship', relationTo: 'topics', hasMany: true}, {name: 'tags', type: 'select', options: ['new', 'old'], hasMany: true},
      {name: 'layout', type: 'blocks', blocks: [{slug: 'list', fields: [{name: 'items', type: 'array', fields: [text('line')]}]}]},
      ...job === 'read' ? [text('added')] : []]}],
  jobs: {tasks: [{slug: 'publish', handler: async ({input: {id}}) => ({output: await payload.update({collection, id, data: {_status: 'published'}})})}]},
})});
if (job === 'migrate') await payload.create({collection: 'topics', data: {name: 'Boats'}});
if (job === 'write') {
  for (let rank = 0; rank < 5; rank++) {
    const {id} = await payload.create({collection, data: {title: `Raft ${rank}`, rank, extra: {by: `e${editor}`, crew: [{age: rank}]}, topics: [1],
      tags: [rank ? 'old' : 'new'], layout: [{blockType: 'list', items: [{line: 'first'}, {line: `rope ${rank}`}]}]}});
    await payload.update({collection, id, locale: 'de', data: {title: `Floß ${rank}`}});
    await payload.jobs.queue({task: 'publish', queue: editor, input: {id}});
  }
  await payload.jobs.run({queue: editor, sequential: true});
}
if (job === 'read') {
  for (const [count, where] of [[20, {'topics.name': {equals: 'Boats'}}], [4, {title: {like: 'floß 3'}}], [4, {tags: {in: ['new']}}],
    [4, {'layout.items.line': {contains: 'rope 2'}}], [5, {'extra.by': {equals: 'e2'}}], [4, {'extra.crew.age': {equals: 2}}]])
    for (const draft of [false, true])
      assert.equal((await payload.find({collection, where, draft, locale: 'de', sort: '-title', limit: 3})).totalDocs, count, JSON.stringify(where));
  assert.equal((await payload.findByID({collection: 'topics', id: 1, joins: {pages: {count: true}}})).pages.totalDocs, 20);
}
process.exit();
END
node site.mjs migrate
together node site.mjs write
# This start compares the catalogs with a configuration that has one more field.
node site.mjs read </dev/null
expect '20|0|40|0' "SELECT count(*), count(added), (SELECT count(*) FROM _pages_v), (SELECT count(*) FROM payload_jobs) FROM pages WHERE _status = 'published'"
