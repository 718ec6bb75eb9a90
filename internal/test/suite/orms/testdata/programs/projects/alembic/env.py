from alembic import context
from sqlalchemy import Column, Integer, MetaData, Table, create_engine

metadata = MetaData()
Table("payments", metadata, Column("id", Integer, primary_key=True), Column("amount", Integer, nullable=True))

# Prepared statements would outlive a pooled transaction.
engine = create_engine("postgresql+psycopg://", connect_args={"prepare_threshold": None})
with engine.connect() as connection:
    context.configure(connection=connection, target_metadata=metadata)
    with context.begin_transaction():
        context.run_migrations()
