import { PrismaPg } from '@prisma/adapter-pg';
import pg from 'pg';

const [CHAR, NAME, TEXT] = [18, 19, 25];

// The adapter refuses results of the types "char" and name, also from PostgreSQL, so this pool labels them as text.
class CatalogPool extends pg.Pool {
  async query(...args) {
    const result = await super.query(...args);
    for (const field of result.fields ?? []) {
      if ([CHAR, NAME].includes(field.dataTypeID)) field.dataTypeID = TEXT;
    }
    return result;
  }
}

// The schema engine in WebAssembly comes with the package; the native one is a download.
export default {
  experimental: { adapter: true },
  engine: 'js',
  schema: 'schema.prisma',
  adapter: async () => new PrismaPg(new CatalogPool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true })),
};
