kit() { "$TOOLS/node_modules/.bin/drizzle-kit" "$@"; }

migrate() { kit migrate; }

# Adds a migration with the given name, which is a copy of an SQL file.
add_sql() {
	kit generate --custom --name "$1"
	cp "$2" drizzle/*_"$1".sql
}

first_migration() {
	kit generate
	add_sql fence fence.sql
	migrate
}

next_migration() {
	add_sql backfill ../projects/backfill.sql
	sed -i 's/integer()/&.notNull()/' schema.ts
	kit generate
	migrate
}

# drizzle-kit push can exit with 0 after an error, so this checks that it added the column.
push() {
	sed -i 's/amount:/discount: integer(), &/' schema.ts
	kit push --force
	psql -c 'SELECT discount FROM payments'
}

roll_back() {
	with_bypass "$to_cents" >change.sql
	add_sql cents change.sql
	migrate
	expect_cents
	with_bypass "$from_cents" >change.sql
	add_sql undo change.sql
	migrate
}
