migrate() { python manage.py migrate; }

first_migration() {
	python manage.py makemigrations shop
	python manage.py makemigrations shop --empty --name fence
	sed -i "s|operations = \[|&migrations.RunSQL(open('fence.sql').read())|" shop/migrations/*_fence.py
	migrate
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
	sed -i '/operations = \[/r /dev/stdin' shop/migrations/*_fill.py <<-END
		# SNIPPET bypass-django
	END
	# The second time, that UPDATE changes no row, and needs no bypass.
	change_amount allow 's/default=0/null=True/'
	change_amount forbid 's/null=True/default=0/'
	migrate
}

test_database() {
	export PGPORT="$DIRECT_PORT"
	# SNIPPET bypass-tests
}
