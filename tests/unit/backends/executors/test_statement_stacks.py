"""The search for statements to cancel knows a job's and a step's frames by their modules' names."""

from __future__ import annotations

import sqlite3
import threading
from contextlib import closing

import callboard
from callboard import testing
from callboard.backends.interpreter import statements


def test_a_connection_of_the_job_is_found_for_the_job_and_not_for_its_step():
    found = []

    def step():
        found.append(statements.statements_in(statements.stacks_of([threading.get_ident()])))

    @callboard.job(name="statement_stacks.query")
    def query():
        with closing(sqlite3.connect(":memory:")) as connection:
            job = callboard.current_job()
            found.append(statements._waits_of(job.token) == {threading.get_ident(): ("sqlite3", connection)})
            job.step("look", step)

    with testing.inline() as queue:
        queue.push(query.bind())
    assert found == [True, {}]
