import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable, serial } from "drizzle-orm/pg-core";
import { serve } from "./serve.mjs";

const payments = pgTable("payments", { id: serial().primaryKey(), amount: integer().notNull() });
const db = drizzle({ connection: {} });

await serve(
  async (lock) => {
    // SNIPPET drizzle
  },
  (error) => error.cause?.code,
);
