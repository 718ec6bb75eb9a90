const { PGUSER, PGHOST, PGPORT, PGDATABASE } = process.env;

export default {
  dialect: "postgresql",
  schema: "schema.ts",
  dbCredentials: { url: `postgres://${PGUSER}@${PGHOST}:${PGPORT}/${PGDATABASE}` },
};
