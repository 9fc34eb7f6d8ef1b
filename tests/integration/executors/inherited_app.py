"""An app that connects while it is imported, with all that it knows. A job asks a server for its own number."""

from __future__ import annotations

import os
import threading
from urllib.parse import urlsplit

import django
import psycopg
import redis
import requests
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection as of_django
from servers.mariadbserver import connect
from sqlalchemy import Integer, create_engine, text
from sqlalchemy.orm import DeclarativeBase, Session, mapped_column

import callboard

POSTGRESQL = os.environ["SHOP_POSTGRESQL"]
IMPORTER = os.getpid()
LOCK = threading.Lock()  # a connection is for one thread at a time, whatever the fork does

# As in every tutorial: this leaves a connection in the pool
engine = create_engine(POSTGRESQL.replace("postgresql://", "postgresql+psycopg://"))


class Base(DeclarativeBase):
    pass


class Parcel(Base):
    __tablename__ = "parcels"
    id = mapped_column(Integer, primary_key=True)


Base.metadata.create_all(engine)
session = Session(engine)
session.scalar(text("select 1"))
connection = engine.connect()
connection.execute(text("select 1"))

plain = psycopg.connect(POSTGRESQL)
committing = psycopg.connect(POSTGRESQL, autocommit=True)
for times in range(10):  # so often that it is prepared on the server
    plain.execute("select %s::int", [times])
    committing.execute("select %s::int", [times])
mariadb = connect(os.environ["SHOP_MARIADB"])
pooled = redis.Redis.from_url(os.environ["SHOP_REDIS"])
single = redis.Redis.from_url(os.environ["SHOP_REDIS"], single_connection_client=True)
pooled.ping()
web = requests.Session()
web.get(os.environ["SHOP_WEB"])

at = urlsplit(POSTGRESQL)
settings.configure(
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": at.path[1:],
            "USER": at.username,
            "PASSWORD": at.password,
            "HOST": at.hostname,
            "PORT": at.port,
            "CONN_MAX_AGE": 60,
            "CONN_HEALTH_CHECKS": True,
        }
    }
)
django.setup()


def by_engine(number):
    with Session(engine) as own:
        return own.scalar(text("select :n"), {"n": number})


def by_django(number, query="select %s::int"):
    with of_django.cursor() as cursor:
        cursor.execute(query, [number])
        return cursor.fetchone()[0]


def by_pymysql(number):
    with mariadb.cursor() as cursor:
        cursor.execute("select %s", [number])
        return cursor.fetchone()[0]


by_django(1)

ASK = {
    "SQLAlchemy's engine": by_engine,
    "SQLAlchemy's session": lambda number: session.scalar(text("select :n"), {"n": number}),
    "SQLAlchemy's connection": lambda number: connection.scalar(text("select :n"), {"n": number}),
    "psycopg": lambda number: plain.execute("select %s::int", [number]).fetchone()[0],
    "psycopg, autocommit": lambda number: committing.execute("select %s::int", [number]).fetchone()[0],
    "PyMySQL": by_pymysql,
    "redis-py": lambda number: int(pooled.echo(str(number))),
    "redis-py, one connection": lambda number: int(single.echo(str(number))),
    "requests": lambda number: int(web.get(f"{os.environ['SHOP_WEB']}/{number}").text),
    "Django": by_django,
}
OF_THREADS = {"SQLAlchemy's engine", "redis-py", "Django"}


@callboard.job
def own_number(library, number):
    if library in OF_THREADS:
        return ASK[library](number)
    with LOCK:
        return ASK[library](number)


@callboard.job
def importer():
    return IMPORTER


@callboard.job
def backend():
    """Which session of the server serves this worker process."""
    return by_django(0, "select pg_backend_pid() + %s")


@callboard.job
async def backend_async():
    return await sync_to_async(backend)()
