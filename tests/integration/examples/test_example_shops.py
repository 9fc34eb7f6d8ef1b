"""examples/fastapi_orders and examples/django_shop: each order that was acknowledged is sent, whoever is killed."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import threading
from contextlib import ExitStack
from http.client import HTTPException
from typing import TYPE_CHECKING, NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from examplekit import EXAMPLES, running
from kit import eventually
from servers import shared
from servers.process import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager
    from pathlib import Path

    from examplekit import Program

pytestmark = pytest.mark.slow

START_S, SENT_S = 60.0, 60.0


class Shop(NamedTuple):
    """A copy of an example; its server and its node are started as its README says."""

    folder: Path
    env: dict[str, str]
    serves: tuple[str, ...]
    port: int
    form: str  # of an order
    runs: tuple[str, ...] = ("-m", "callboard", "node")

    def server(self) -> AbstractContextManager[Program]:
        return running(*self.serves, str(self.port), folder=self.folder, env=self.env)

    def node(self) -> AbstractContextManager[Program]:
        return running(*self.runs, "--log-level", "error", folder=self.folder, env=self.env)

    def ask(self, path: str, data: str | None = None) -> dict[str, str]:
        kind = {"Content-Type": "application/json"} if self.form.startswith("{") else {}
        request = Request(f"http://127.0.0.1:{self.port}/{path}", data and data.encode(), kind)
        with urlopen(request, timeout=START_S) as answer:  # noqa: S310 - as above
            return json.load(answer)

    def serving(self) -> bool:
        try:
            self.ask("orders/0")
        except HTTPError:
            return True
        except OSError:
            return False
        return True

    def order(self, path: str = "orders") -> str:
        return self.ask(path, self.form)["id"]


def copied(name: str, folder: Path) -> tuple[Path, dict[str, str]]:
    """The example, and an environment without settings of whoever runs the tests."""
    shutil.copytree(EXAMPLES / name, folder / name, ignore=shutil.ignore_patterns("*.db*", "__pycache__"))
    return folder / name, {
        key: value
        for key, value in os.environ.items()
        if not key.startswith(("CALLBOARD_", "QUEUE_", "DJANGO_")) or key == "CALLBOARD_TEST_RUN"
    }


@pytest.fixture
def fastapi(tmp_path: Path) -> Shop:
    folder, env = copied("fastapi_orders", tmp_path)
    serves = ("-m", "uvicorn", "web:app", "--log-level", "error", "--port")
    return Shop(folder, env, serves, free_port(), '{"item": "tea"}')


def prepare_nothing(_url: str) -> None:
    """An empty database."""


@pytest.fixture
def django(tmp_path: Path) -> Iterator[Shop]:
    folder, env = copied("django_shop", tmp_path)
    with shared.database("postgresql", prepare_nothing) as url:
        env["DATABASE_URL"] = url
        shop = Shop(
            folder,
            env,
            ("manage.py", "runserver", "--noreload"),
            free_port(),
            "item=tea",
            ("manage.py", "callboard", "node"),
        )
        manage(shop, "migrate")
        yield shop


def manage(shop: Shop, *args: str) -> str:
    done = subprocess.run(
        [sys.executable, "manage.py", *args], cwd=shop.folder, env=shop.env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", ["fastapi", "django"])
def test_each_order_is_sent_whoever_is_killed(name: str, request: pytest.FixtureRequest):
    shop: Shop = request.getfixturevalue(name)
    orders: list[str] = []

    def buy() -> None:
        try:
            while True:
                orders.append(shop.order())
        except OSError, HTTPException, json.JSONDecodeError:
            return  # the server is gone, perhaps between a reply's headers and its body

    with ExitStack() as ending:
        server = ending.enter_context(shop.server())
        eventually(shop.serving, START_S, "the server answers")
        node = ending.enter_context(shop.node())
        buyer = threading.Thread(target=buy)
        buyer.start()
        eventually(
            lambda: any(shop.ask(f"orders/{order}")["state"] != "new" for order in orders[:1]), SENT_S, "the node works"
        )
        node.kill()
        so_far = len(orders)
        eventually(lambda: len(orders) > so_far + 10, SENT_S, "orders are taken without a node")
        server.kill()
        buyer.join()
        ending.enter_context(shop.node())
        ending.enter_context(shop.server())
        eventually(shop.serving, START_S, "the server answers again")
        orders.append(shop.order("plain-orders" if name == "fastapi" else "orders"))
        eventually(
            lambda: {shop.ask(f"orders/{order}")["state"] for order in orders} == {"sent"},
            SENT_S,
            "all orders are sent",
        )


def test_the_django_shop_s_own_tests_pass(django: Shop):
    assert "Ran 2 tests" in manage(django, "test")
