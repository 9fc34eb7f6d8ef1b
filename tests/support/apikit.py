"""The HTTP API in this process or as a command, and readers of its streams."""

from __future__ import annotations

import json
import re
import signal
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

import commandhost
import pytest
from asgikit import Http

import callboard.web
from callboard import testing
from callboard.config.api_tokens import make_token

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from clikit import Place

KEY = "the key of the tests of the HTTP API"
DEADLINE_S = 60
EVERYTHING = {"push": ["http.*"], "read": True, "send": ["*"], "cancel": True}


def bearer(name: str = "shop", **permissions: Any) -> dict[str, str]:
    """Return the header of a token that may do everything, except as given."""
    return {"Authorization": f"Bearer {make_token(name, **EVERYTHING | permissions)}"}


@pytest.fixture(autouse=True)
def api_key(monkeypatch):
    monkeypatch.setenv("CALLBOARD_API_KEY", KEY)
    monkeypatch.setenv("CALLBOARD_API_URL", "/")


@pytest.fixture
def queue():
    with testing.as_default(testing.memory_queue(cron=False)) as made:
        yield made


@pytest.fixture
def make_api():
    made = []

    def make(*args, **settings):
        made.append(callboard.web.api(*args, **settings))
        return made[-1]

    yield make
    for one in made:
        one.close()


@pytest.fixture
def http(queue, make_api):  # noqa: ARG001 - the API uses the default queue
    return Http(make_api())


class Event(NamedTuple):
    name: str
    data: Any
    id: str | None


def events(lines: Iterable[str]) -> Iterator[Event]:
    """Parse server-sent events."""
    fields = {}
    for line in lines:
        name, _, value = line.partition(": ")
        fields[name] = value
        if not line:
            if "data" in fields:
                yield Event(fields.get("event", "message"), json.loads(fields["data"]), fields.get("id"))
            fields = {}


class Served(NamedTuple):
    url: str
    process: Any
    log: list[str]


@contextmanager
def served(place: Place, *args: str, address: str = "127.0.0.1:0") -> Iterator[Served]:
    """Run `callboard api`. Its log must have no traceback, token, link or key."""
    process = commandhost.start(
        "callboard", ("api", "--address", address, *args), place.folder, {"CALLBOARD_API_KEY": KEY} | place.env
    )
    log: list[str] = []
    reader = threading.Thread(target=log.extend, args=(process.stderr,))
    reader.start()
    try:
        first = process.stdout.readline()
        assert first.startswith("callboard api: http"), (reader.join(DEADLINE_S), log)
        yield Served(first.split()[-1].rstrip("/"), process, log)
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            assert process.wait(DEADLINE_S) == 0
    finally:
        process.kill()
        reader.join(DEADLINE_S)
        for stream in (process.stdin, process.stdout, process.stderr):
            stream.close()
        (place.folder / "api.log").write_text("".join(log))
    assert not re.search(f"Traceback|cb[tl]_|{KEY}", "".join(log)), "".join(log)[-5000:]
