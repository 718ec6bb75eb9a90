import sqlalchemy
from alembic import context

with sqlalchemy.create_engine("sqlite:///shop.db").begin() as connection:
    connection.exec_driver_sql("BEGIN")  # sqlite3 does not start a transaction for DDL
    context.configure(connection=connection)
    context.run_migrations()
