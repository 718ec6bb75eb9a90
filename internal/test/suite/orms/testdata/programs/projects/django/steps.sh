migrate() { python manage.py migrate; }

# Adds a migration with the given name, which runs an SQL file.
add_sql() {
	python manage.py makemigrations shop --empty --name "$1"
	sed -i "s|operations = \[|&migrations.RunSQL(open('$2').read())|" shop/migrations/*_"$1".py
}

first_migration() {
	python manage.py makemigrations shop
	add_sql fence fence.sql
	migrate
}

next_migration() {
	add_sql backfill ../projects/backfill.sql
	# With a default, Django runs an UPDATE of its own, without the bypass. It changes no row.
	sed -i 's/null=True/default=0/' shop/models.py
	python manage.py makemigrations shop --noinput
	migrate
}

test_database() {
	export PGPORT="$DIRECT_PORT"
	# SNIPPET bypass-tests
}
