# The stages that the projects share. A project's steps.sh adds these, and may replace test_database:
#
#   migrate          applies the pending migrations
#   first_migration  creates the table payments, and runs fence.sql, which installs the fence and protects the table
#   next_migration   fills the column amount, and makes it NOT NULL with a generated migration

# Builds a fresh database from the migrations, and writes to it without a pass.
test_database() {
	psql -c "CREATE DATABASE ${PGDATABASE}_test" # createdb would leave an empty search path in a pooled session
	export PGDATABASE="${PGDATABASE}_test"
	migrate
	psql -c 'INSERT INTO payments (amount) VALUES (1)' 2>&1 | grep 'requires a pass'
	psql -v ON_ERROR_STOP=1 --single-transaction -f - <<-END
		-- SNIPPET bypass
		INSERT INTO payments (amount) VALUES (1);
		TRUNCATE payments;
	END
}

# A dump that was written to a pipe has no data offsets, which changes the order of a parallel restore.
restore() {
	pg_dump --format custom | cat >dump
	createdb "${PGDATABASE}_restored"
	pg_restore --jobs 4 --exit-on-error --dbname "${PGDATABASE}_restored" dump
}
