"""The jobs of `test_upgrade_primitives.py`. Only today's version can import them."""

from __future__ import annotations

import callboard


@callboard.job(name="primitives.build", unique=callboard.Unique("build:{branch}", replace=True), queue="new")
def build(branch: str, successor: str = "") -> None:
    job = callboard.current_job()
    if successor:
        callboard.connect().push(build.bind(branch), id=successor)
    job.publish("status", "waiting")
    job.publish("status", job.take("status"))


@callboard.job(name="primitives.read", serial="reader", queue="new")
def read() -> None:
    job = callboard.current_job()
    job.receive("go")
    job.publish("message", job.take("message"))
