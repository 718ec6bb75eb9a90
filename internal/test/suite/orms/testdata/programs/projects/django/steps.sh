# Cached bytecode hides an edit to models.py that keeps its size and is made within the same second.
export PYTHONDONTWRITEBYTECODE=1

migrate() { python manage.py migrate; }

first_migration() {
	python manage.py makemigrations shop
	python manage.py makemigrations shop --empty --name fence
	cp fence.sql shop/migrations
	sed -i '1i from pathlib import Path' shop/migrations/0002_fence.py
	cat >>shop/migrations/0002_fence.py <<-END
	    # SNIPPET install-django
	END
	migrate
	python manage.py migrate shop 0001
	psql -c 'TRUNCATE payments' # the rollback has removed the protection
	migrate
}

# Puts the bypass around a migration's operations.
add_bypass() {
	sed 's/\.\.\.,/*own,/' >>"$1" <<-END
	    own = operations
	    # SNIPPET bypass-django
	END
}

# Generates a migration with the given name for a change to the column amount.
change_amount() {
	sed -i "$2" shop/models.py
	python manage.py makemigrations shop --noinput --name "$1"
}

next_migration() {
	# With a default, Django fills the column with an UPDATE of its own.
	change_amount fill 's/null=True/default=0/'
	migrate 2>&1 | grep 'requires a pass'
	add_bypass shop/migrations/*_fill.py
	# The second time, that UPDATE changes no row, and needs no bypass.
	change_amount allow 's/default=0/null=True/'
	change_amount forbid 's/null=True/default=0/'
	migrate
}

roll_back() {
	python manage.py makemigrations shop --empty --name cents
	sed -i "s|operations = \[|&migrations.RunSQL('$to_cents', '$from_cents')|" shop/migrations/*_cents.py
	add_bypass shop/migrations/*_cents.py
	migrate
	expect_cents
	python manage.py migrate shop 0005

	# Outside a transaction, only the connection's bypass works.
	echo '    atomic = False' >>shop/migrations/0006_cents.py
	migrate 2>&1 | grep 'requires a pass'
	export PGPORT="$DIRECT_PORT" PGOPTIONS='-c distlock.bypass=on'
	migrate
	expect_cents
	python manage.py migrate shop 0005
}

test_database() {
	export PGPORT="$DIRECT_PORT"
	# SNIPPET bypass-tests
}
