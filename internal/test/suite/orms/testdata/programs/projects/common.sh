# The stages that the projects share. A project's steps.sh adds these, and may replace test_database:
#
#   migrate          applies the pending migrations
#   first_migration  creates the table payments, and runs fence.sql, which installs the fence and protects the table
#   next_migration   fills the column amount, and makes it NOT NULL with a generated migration
#   roll_back        applies to_cents in a migration, and undoes it with from_cents

to_cents='UPDATE payments SET amount = amount * 100'
from_cents='UPDATE payments SET amount = amount / 100'

expect_cents() { psql -XAtc 'SELECT max(amount) FROM payments' | grep -x 5000; }

# Prints the bypass, followed by a statement.
with_bypass() {
	cat <<-END
		-- SNIPPET bypass
		$1;
	END
}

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
