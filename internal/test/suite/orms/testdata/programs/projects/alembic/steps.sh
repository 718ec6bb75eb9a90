migrate() { alembic upgrade head; }

# Generates a revision with the given name. Its upgrade function runs an SQL file at the line that matches a pattern.
generate() {
	alembic revision --autogenerate --rev-id "$1"
	sed -i "0,/# ### $3.*/s||op.execute(open('$2').read())|" migrations/versions/"$1"_.py
}

first_migration() {
	alembic init migrations
	mv env.py migrations
	generate first fence.sql 'end Alembic commands'
	migrate
}

next_migration() {
	sed -i 's/nullable=True/nullable=False/' migrations/env.py
	generate next ../projects/backfill.sql 'commands auto generated'
	migrate
}

roll_back() {
	cat >migrations/versions/cents.py <<-END
	from alembic import op
	revision, down_revision = "cents", "next"
	def upgrade():
	    # SNIPPET bypass-alembic
	    op.execute("$to_cents")
	def downgrade():
	    # SNIPPET bypass-alembic
	    op.execute("$from_cents")
	END
	migrate
	expect_cents
	alembic downgrade next
}
