// Prisma's native schema engine is not an npm package, so this project uses the WebAssembly build that comes with the CLI of
// Prisma 6. That build reaches the database through the pg adapter, which needs the corrections below.
import { PrismaPg } from "@prisma/adapter-pg";

const [CHAR, TEXT] = [18, 25]; // type OIDs
const CHARACTER = 6; // a column type of Prisma

async function connect(config) {
  const adapter = await new PrismaPg({ ...config, allowExitOnIdle: true }).connect();
  // The adapter splits a script at every semicolon, even inside quotes.
  adapter.executeScript = async (script) => void (await adapter.underlyingDriver().query(script));
  // The adapter rejects the type "char", which the engine reads from the system catalogs.
  const performIO = adapter.performIO.bind(adapter);
  adapter.performIO = async (query) => {
    const result = await performIO(query);
    for (const field of result.fields ?? []) {
      if (field.dataTypeID === CHAR) field.dataTypeID = TEXT;
    }
    return result;
  };
  // The engine does not accept text for one of those columns. PostgreSQL 18 fills it for every NOT NULL constraint.
  const queryRaw = adapter.queryRaw.bind(adapter);
  adapter.queryRaw = async (query) => {
    const result = await queryRaw(query);
    const column = result.columnNames.indexOf("constraint_type");
    if (column >= 0) result.columnTypes[column] = CHARACTER;
    return result;
  };
  return adapter;
}

// The adapter fails to drop its shadow database, because it is still connected. This one is dropped with the server.
async function connectToShadowDb() {
  const config = { port: Number(process.env.DIRECT_PORT) };
  const database = `shadow_${crypto.randomUUID()}`;
  const main = await connect(config);
  await main.executeScript(`CREATE DATABASE "${database}"`);
  await main.dispose();
  return connect({ ...config, database });
}

export default {
  experimental: { adapter: true },
  engine: "js",
  schema: "schema.prisma",
  adapter: async () => Object.assign(new PrismaPg({}), { connect: () => connect({}), connectToShadowDb }),
};
