"""Programs and scripts for the released versions run unchanged. Names alone are compared in test_released.py."""

from __future__ import annotations

import ast
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import closing

import commandhost
import old_version
import pytest
from asgikit import Http
from clikit import NodeProcess, Place
from kit import eventually
from old_version import FIRST, HERE, SECOND
from public_names import BY_NAME, OLD, public_names
from suites import suite

import callboard
import callboard.web

PROGRAMS = {FIRST: ("every_name.py", "every_node.py"), SECOND: ("every_name.py", "every_node.py", "every_more.py")}
COMMANDS = HERE / "every_command.txt"
INNER = re.compile(
    r"""
    \.(QueueStats|QueueHealth|DistributedStats|PoolStats|JobContext|Run|PushedJob|Report|BoundJob|FunctionJob|InlineQueue|NodeStatus|NewJob
       |LockToken|Term|Token|PushOutcomeUnknown|DistributedQueue\.prepare|Queue)$  # who gets one makes none
    | \.(control|coalesced|prepare|only|holds|period_s|definition|node_settings|on_event|finish_calls|role|watch|holder
         |ask_node|job_spec|live|unique_until|unique_period_s)$
    | \.(by_place|first|living|steps_of|follow|has_callbacks|gate|scraped|Cron\.entry|FailedJob|JobView|JobPage|Push)$
    | Workflow\.(definitions|has|jobs|plan)$
    | ^callboard\.(celery|web)\.  # Celery's own programs are in tests/integration; the board is asked below
    | Term\.handle$ | Job\.(handle|failed)$ | NodeStatus\.""",
    re.VERBOSE,
)
"""Public by their spelling, and never shown to users: they must stay all the same, but no program has them."""


# The program ----------------------------------------------------------------------------------------------------------


def test_the_packed_version_is_the_released_one(release):
    history = old_version.from_history(release)
    if history is None:
        pytest.skip(f"this clone does not reach back to {release}: it is shallow")
    assert old_version.packed(release) == history


@pytest.mark.parametrize("commit", old_version.SINCE_1_0)
def test_no_public_name_of_a_later_release_is_gone_or_takes_less(commit, source_of):
    released = json.loads(
        subprocess.run(
            [sys.executable, HERE / "public_names.py"],
            stdout=subprocess.PIPE,
            check=True,
            env=os.environ | {"PYTHONPATH": str(source_of(commit))},
        ).stdout
    )
    now, broken = public_names(), suite("test_released").broken
    released.pop("$ callboard rerun STEP", None)  # it is given by position, and only its variable was renamed
    if "callboard.Queue.post" in released:  # its `**options` were only passed on to this
        released["callboard.testing.InlineQueue.post"] = released["callboard.Queue.post"]
    for argument in released["callboard.on_node_start"]:
        if argument[0] == "once":  # the releases disagree on a hook without it, so that now differs from once=False
            argument[2] = "None"
    assert [
        what
        for name, old in released.items()
        for what in (broken(name, old, now[name]) if name in now else [f"{name} is gone"])
    ] == []


def test_the_program_uses_every_name(release):
    tree = [node for program in PROGRAMS[release] for node in ast.walk(ast.parse((HERE / program).read_text()))]
    names = {node.attr for node in tree if isinstance(node, ast.Attribute)}
    names |= {node.id for node in tree if isinstance(node, ast.Name)}
    arguments = {node.arg for node in tree if isinstance(node, ast.keyword)} | {"password", "user"}  # given by **
    public = {
        name: {one for one, kind, _ in call or () if kind in BY_NAME}
        for name, call in OLD[release].items()
        if name.startswith("callboard.") and not name.endswith(" is") and not INNER.search(name)
    }
    assert [name for name in public if name.rpartition(".")[2] not in names | arguments] == []
    assert {name: left for name, taken in public.items() if (left := taken - arguments)} == {}


@pytest.mark.parametrize(
    ("program", "version"),
    [
        *((program, FIRST) for program in PROGRAMS[FIRST]),
        ("every_more.py", SECOND),
        *((program, "today") for program in PROGRAMS[SECOND]),
    ],
)
def test_the_program_runs(program, version, tmp_path, env_of):
    for one in PROGRAMS[SECOND]:
        shutil.copy(HERE / one, tmp_path)
    env = {name: value for name, value in os.environ.items() if not name.startswith(("QUEUE_", "CALLBOARD_STORE"))}
    done = subprocess.run(
        [sys.executable, program],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
        env=env | ({} if version == "today" else env_of(version)),
    )
    assert done.returncode == 0, done.stderr


# Commands -------------------------------------------------------------------------------------------------------------


def lines():
    """Exit code and words of each command."""
    for line in COMMANDS.read_text().splitlines():
        if line and not line.startswith("#"):
            code, words = re.fullmatch(r"(?:(\d|\^C): )?(.*)", line).groups()
            yield code or "0", shlex.split(words)


def test_the_commands_have_every_flag(release):
    there = {
        " ".join(["$ callboard", *words[:depth], flag])
        for _, words in lines()
        for depth in range(3)
        for flag in words
        if flag.startswith("-")
    }
    flags = {name for name in OLD[release] if name.startswith("$ ") and " -" in name}
    assert flags - there - {flag for flag in flags if flag.endswith((" --help", " -h"))} == set()


def test_the_commands_end_as_they_did(tmp_path):
    place = Place(tmp_path)
    shutil.copy(HERE / "upgrade_app.py", tmp_path)
    place.env |= {"CALLBOARD_STORE": f"sqlite:///{tmp_path}/shop.db"}
    (_, (_, *flags)), *others = lines()
    node = NodeProcess(tmp_path, tuple(flags), place.env)
    try:
        with closing(callboard.Client(place.env["CALLBOARD_STORE"])) as client:
            eventually(lambda: client.status().leader, 30, "the node leads")
            hourly(client.queue)
            for code, words in others:
                if code == "^C":
                    interrupted(place, words)
                    continue
                done = place.run(*words)
                assert str(done.code) == code, (words, done)
                if words[:2] == ["push", "fail"]:
                    eventually(lambda job_id=words[-1]: client.store.job(job_id).finished_ms, 30, "it failed")
        assert node.stop() == 0
    finally:
        node.close()


def interrupted(place, words):
    """Until it says something, and somebody presses Ctrl-C."""
    command = commandhost.start("callboard", tuple(words), place.folder, place.env)
    with command.stdin, command.stdout, command.stderr:
        assert command.stdout.readline(), (words, command.stderr.read())
        command.send_signal(signal.SIGINT)
        assert command.wait(30) == 0, words


def hourly(queue):
    import upgrade_app  # noqa: PLC0415 - its jobs are registered by it, once

    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(upgrade_app.report.bind(), "@hourly", "hourly")
        scheduler.add(upgrade_app.report.bind(), "@daily", "daily")


# Routes ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("kind", "release"), [("sqlite", SECOND)])
def test_each_page_of_the_board_shows_a_migrated_store(url, release):
    pages = {name.removeprefix("route GET ") for name in OLD[release] if name.startswith("route GET ")}
    board = Http(callboard.web.app(url, login=lambda _request: ("ada", "read")))
    asked = {
        "/queue": "/queue?name=limited",
        "/job": "/job?id=stripe-2",
        "/workflow": "/workflow?id=chord",
        "/static/{name}": "/static/board.css",
    }
    assert {page: board.get(asked.get(page, page)).status_code for page in pages} == dict.fromkeys(pages, 200)
