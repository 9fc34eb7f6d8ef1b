"""examples/chat in a real browser, with the same job on the board and in `callboard stream`.

With CALLBOARD_PICTURES=docs/pictures it takes the manual's picture.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import agentkit
import pytest
from browser import board, browsers
from clikit import Place
from examplekit import EXAMPLES, running
from kit import eventually
from webkit import EVIL, ask

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PAUSE = "        await asyncio.sleep(WORD_S)\n"
CALLS = ["model, turn 1", "look_up(17)", "model, turn 2", "refund(17, 48)", "model, turn 3", "kill -9", "model, turn 3"]


def held_copy(folder):
    """Copy the example, with a model that stands still within its long answer until the file `go` exists."""
    script = shutil.copytree(EXAMPLES / "chat", folder / "chat") / "scripted.py"
    assert PAUSE in script.read_text()
    script.write_text(
        script.read_text().replace(
            PAUSE, f"        while word == 'back ' and not Path({str(folder / 'go')!r}).exists():\n    {PAUSE}"
        )
    )
    return folder / "chat" / "run.py"


def texts(browser, css):
    return browser.run(f"return [...document.querySelectorAll({css!r})].map(one => one.textContent)")


def until(browser, css, text):
    eventually(lambda: text in "".join(texts(browser, css)), 240, f"{css} says {text}")


def keep(browser, variable, name):
    if folder := os.environ.get(variable):
        browser.picture(Path(folder, f"{name}.png"))


def test_the_chat_survives_kill_9_in_the_middle_of_an_answer(tmp_path, tmp_path_factory):
    place = Place(tmp_path)
    with (
        browsers(tmp_path_factory.mktemp("browser")) as make,
        running(held_copy(tmp_path), env=place.env | agentkit.variables()) as example,
    ):
        url, place.env["CALLBOARD_STORE"] = (example.process.stdout.readline().split()[-1] for _ in range(2))
        assert url.startswith("http://127.0.0.1:"), example.wait()
        chat, operator = make(), make()
        chat.size(1040, 620)
        chat.open(url)
        chat.click("button", "Send")
        until(chat, ".question", "refund(order=17, euros=48)")
        keep(chat, "CALLBOARD_LOOK", "chat-question")
        chat.click("button", "Approve")
        until(chat, ".text", "on their way back")
        (job,) = place.run("jobs", "--json").json
        with board(place) as pages:
            operator.open(f"{pages}job?id={job['id']}")
            until(operator, "#stream", "on their way back")
            assert ask(f"{url}/kill", {})[0] == 403
            chat.click("#kill")
            until(chat, "del", "on their way back")
            (tmp_path / "go").touch()
            assert place.ok("stream", job["id"]).endswith("do for you?\n")
            until(operator, "#stream", "do for you?")
            assert texts(operator, "#stream")[0].count("Done:") == 1
            keep(operator, "CALLBOARD_LOOK", "job-stream")
        eventually(lambda: texts(chat, "li") == CALLS and not texts(chat, ".busy"), 60, "only one call is repeated")
        keep(chat, "CALLBOARD_PICTURES", "chat")
        shown = texts(chat, ".text")
        assert "".join(shown).count("Done:") == 1
        chat.open(url)
        eventually(lambda: texts(chat, ".text") == shown, 60, "a reload shows the same")
        chat.one("input").type(f"Refund it again {EVIL}\n")
        until(chat, ".question", "Deny")
        chat.click("button", "Deny")
        until(chat, ".text", "not approved, so order 17 stays")
        assert EVIL in texts(chat, ".user")[1]
        assert chat.complaints() == []
        example.process.terminate()
        assert "Traceback" not in example.wait()
