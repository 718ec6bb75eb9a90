import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "./generated/client.mjs";
import { serve } from "./serve.mjs";

// The default limits of a few seconds would fail on a busy machine.
const prisma = new PrismaClient({ adapter: new PrismaPg({}), transactionOptions: { maxWait: 600_000, timeout: 600_000 } });

await serve(
  async (lock) => {
    // SNIPPET prisma
  },
  (error) => (error.meta?.driverAdapterError ?? error).cause?.originalCode,
);
