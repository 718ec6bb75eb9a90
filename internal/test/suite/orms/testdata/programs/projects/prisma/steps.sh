# These variables disable the download of the native engines, and the update check.
export PRISMA_SCHEMA_ENGINE_BINARY=/bin/false PRISMA_QUERY_ENGINE_LIBRARY=/bin/false CHECKPOINT_DISABLE=1
prisma() { node "$TOOLS/node_modules/prisma6/build/index.js" "$@"; }

migrate() { prisma migrate deploy; }

# With the WebAssembly engine, "migrate dev --create-only" crashes, so the edited migrations are created without it.
first_migration() {
	mkdir -p migrations/0_first
	prisma migrate diff --from-empty --to-schema-datamodel schema.prisma --script >migrations/0_first/migration.sql
	cat fence.sql >>migrations/0_first/migration.sql
	migrate
}

next_migration() {
	mkdir migrations/1_backfill
	{ echo 'BEGIN;'; cat ../projects/backfill.sql; echo 'COMMIT;'; } >migrations/1_backfill/migration.sql
	migrate
	sed -i 's/Int?/Int/' schema.prisma
	prisma migrate dev --name next --skip-generate
}

roll_back() {
	mkdir migrations/8_cents
	{ echo 'BEGIN;'; with_bypass "$to_cents"; echo 'COMMIT;'; } >migrations/8_cents/migration.sql
	migrate
	expect_cents
	mkdir migrations/9_undo
	{ echo 'BEGIN;'; with_bypass "$from_cents"; echo 'COMMIT;'; } >migrations/9_undo/migration.sql
	migrate
}
