"""Runs the SQLAlchemy snippets. The argument is sync, or an asynchronous driver."""

import asyncio
import os
import sys
from uuid import uuid4

import distlock
from sqlalchemy import create_engine, event, select, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "payments"
    id: Mapped[int] = mapped_column(primary_key=True)
    amount: Mapped[int]


loaded: list[Payment] = []  # a session forgets the rows that nothing refers to


@event.listens_for(Session, "before_flush")
def increment_earlier_payments(session: Session, *_: object) -> None:
    """Adds a read-modify-write to the snippet's transaction."""
    loaded[:] = session.scalars(select(Payment))
    for payment in loaded:
        payment.amount += 1


def connect_args(driver: str) -> dict[str, object]:
    """Returns the settings that keep prepared statements from outliving a pooled transaction."""
    if not os.environ["POOLED"]:
        return {}
    if driver == "psycopg":
        return {"prepare_threshold": None}
    return {"statement_cache_size": 0, "prepared_statement_cache_size": 0, "prepared_statement_name_func": lambda: str(uuid4())}


def run_sync() -> None:
    engine = create_engine("postgresql+psycopg://", connect_args=connect_args("psycopg"))
    session = Session(engine, expire_on_commit=False)
    lock = distlock.Client.from_env().lock("billing", shared=True, ttl=3600).acquire()
    for _ in sys.stdin:
        try:
            # SNIPPET sqlalchemy
            print("ok")
        except DBAPIError as error:
            print(error.orig.sqlstate)


async def run_async(driver: str) -> None:
    engine = create_async_engine(f"postgresql+{driver}://", connect_args=connect_args(driver))
    session = AsyncSession(engine, expire_on_commit=False)
    lock = await distlock.AsyncClient.from_env().lock("billing", shared=True, ttl=3600).acquire()
    while await asyncio.to_thread(sys.stdin.readline):
        try:
            # SNIPPET sqlalchemy-async
            print("ok")
        except DBAPIError as error:
            print(error.orig.sqlstate)


if sys.argv[1] == "sync":
    run_sync()
else:
    asyncio.run(run_async(sys.argv[1]))
