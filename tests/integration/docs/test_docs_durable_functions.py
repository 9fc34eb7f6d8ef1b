"""The code of docs/durable/ runs on each store and executor, and in the testing kit, where weeks pass at once."""

from __future__ import annotations

import ast
import shlex
import subprocess
import sys
from contextlib import ExitStack

import pytest
from clikit import Place
from kit import eventually
from manualkit import read
from servers import shared

import callboard
from callboard.config.stores import migrate_store

pytestmark = pytest.mark.slow

PAGE = read("durable/durable.md", "durable/sagas.md", "durable/workflows.md#Wait for an event", "reference/durable.md")
WEEKS = """
from dunning import collect
from orders import fulfil
from callboard import testing

with testing.as_default(testing.memory_queue()) as queue:
    approved, forgotten = queue.push_many([fulfil.bind(17), fulfil.bind(18)], result_ttl=90 * 86_400)
    testing.drain(queue)
    queue.send(approved, "approved")
    testing.drain(queue, delayed=True)
    print(queue.results([approved, forgotten], timeout=0))
    unpaid = queue.push(collect.bind(7))
    testing.drain(queue, delayed=True)
    assert queue.result(unpaid, timeout=0) == "to the lawyers"
"""


@pytest.fixture
def place(tmp_path):
    for name, text in PAGE.files.items():
        (tmp_path / name).write_text(text)
    kinds = ast.Import, ast.ImportFrom, ast.FunctionDef
    defined = [one for one in ast.parse(PAGE.script).body if isinstance(one, kinds)]
    (tmp_path / "defined.py").write_text("\n".join(map(ast.unparse, defined)))
    return Place(tmp_path)


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql", "redis"])
def url(request, place):
    with ExitStack() as stack:
        if request.param == "sqlite":
            found = f"sqlite:///{place.folder}/orders.db"
        elif request.param == "redis":
            found = stack.enter_context(shared.redis_database())
        else:
            found = stack.enter_context(shared.database(request.param, migrate_store))
        place.env["CALLBOARD_STORE"] = found
        yield found


def python(place, script):
    env = {name: value for name, value in place.env.items() if name != "CALLBOARD_STORE"}
    (place.folder / "page.py").write_text(script)
    done = subprocess.run(
        [sys.executable, "page.py"], cwd=place.folder, env=env, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_the_page_on_a_node(place, url, executor):
    python(place, PAGE.script.replace("connect()", f"connect({url!r})"))
    queue = callboard.connect(url)
    try:
        with place.node("--executor", executor, app="defined"):
            flows = {
                one.arguments["name"]: one.id
                for one in queue.jobs()
                if one.name == "~workflow" and not one.id.startswith("run-of-job.")
            }
            assert queue.result(flows["article"], timeout=30) == "all about tea"
            articles = queue.result(flows["magazine"], timeout=30)
            assert articles == ["all about tea", "all about milk", "all about sugar"]
            eventually(lambda: "the event approved" in place.ok("why", flows["chain"]), 30, "the chain waits")
            place.ok("send", flows["chain"], "approved")
            assert queue.result(flows["chain"], timeout=30) == "about milk"
            eventually(lambda: "until the review" in place.ok("why", "order:17"), 30, "the order sleeps")
            codes = [place.run(*shlex.split(command)[1:]).code for command in PAGE.commands]
            assert codes == [0, 4, 0], "the program has approved it already"
            history = place.run("job", "order:17", "--json").json["history"]
            assert {"charge", "approved", "ship", "until the review", "payment"} == {one["name"] for one in history}
    finally:
        queue.close()


def test_the_example_in_virtual_time(place):
    assert python(place, WEEKS).splitlines() == [
        "order 17 is on its way",
        "how was order 17?",
        "['receipt 17', 'nobody approved it; receipt 18 is to be paid back']",
    ]
