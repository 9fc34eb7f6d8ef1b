"""The modules that a light import must not load."""

from __future__ import annotations

HEAVY = {
    "aiohttp",
    "click",
    "consul",
    "etcd3",
    "grpc",
    "h2",
    "jinja2",
    "kazoo",
    "psycopg",
    "pymysql",
    "redis",
    "requests",
    "sqlalchemy",
    "starlette",
    "urllib3",
    "uvicorn",
}
