import subprocess

from alembic import op

revision = "orders"
down_revision = None


def upgrade() -> None:
    op.execute("CREATE TABLE orders (id INTEGER)")
    subprocess.check_call(["work", "migration"])
