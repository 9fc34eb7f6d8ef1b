"""docs/tutorial.md works word for word, outside the checkout, from git and from the wheel that `make dist` checks.

Two shells stand for its terminals. A variable moves the dashboard's port: the default one may be in use.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest
from browser import DIRECT
from kit import ROOT, eventually, require
from manualkit import BLOCK
from servers.process import free_port

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

PAGE = (ROOT / "docs" / "tutorial.md").read_text()
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
READS = ("cat ", "callboard why ", "callboard failed list", "callboard schedule list")
"""Commands that change nothing. They are repeated until they show the page's output: a reader types more slowly."""
COMMAND_S, OUTPUT_S = 600, 120


def matches(shown: str, printed: str) -> bool:
    parts = [re.escape(" ".join(part.split())) for part in (shown or "...").split("...")]
    return bool(re.fullmatch(".*".join(parts), " ".join(printed.split())))


class Terminal:
    def __init__(self, log: Path, env: dict[str, str]) -> None:
        self.log, self.start = log, 0
        with log.open("w") as out:
            self.shell = subprocess.Popen(
                ["bash"],
                cwd=log.parent,
                env=env,
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=out,
                text=True,
                start_new_session=True,
            )
        self.run("trap : INT")  # as an interactive shell, it survives Ctrl-C

    def printed(self) -> str:
        return self.log.read_bytes()[self.start :].decode(errors="replace")

    def type(self, command: str) -> None:
        self.start = self.log.stat().st_size
        print(f'{{ {command}; }} </dev/null; echo "[exit $?]"', file=self.shell.stdin, flush=True)

    def wait(self) -> tuple[str, int]:
        ended = eventually(lambda: re.match(r"(?s)(.*)\[exit (\d+)]", self.printed()), COMMAND_S, f"see {self.log}")
        return ended[1], int(ended[2])

    def run(self, command: str, shown: str = "") -> bool:
        self.type(command)
        printed, code = self.wait()
        return code == 0 and matches(shown, printed)

    def follow(self, command: str, shown: str) -> None:
        what = f"`{command}` prints {shown!r}: see {self.log}"
        if command.startswith("callboard node"):
            self.type(command)
            eventually(lambda: matches(shown, self.printed()), OUTPUT_S, what)
        elif command.startswith(READS):
            eventually(lambda: self.run(command, shown), OUTPUT_S, what)
        else:
            assert self.run(command, shown), f"{what}\n{self.printed()}"

    def ctrl_c(self) -> None:
        os.killpg(self.shell.pid, signal.SIGINT)
        printed, code = self.wait()
        assert code == 0, printed

    def close(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.communicate()


@pytest.fixture(params=["wheel", "git"])
def source(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "git":
        require((ROOT / ".git").exists(), "a clone of the repository")
        return f"git+file://localhost{ROOT}"  # the last commit
    done = subprocess.run(
        ["make", "dist", f"DIST={tmp_path / 'dist'}"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert (done.returncode, done.stdout.count("PASSED")) == (0, 2), done.stdout + done.stderr
    (built,) = (tmp_path / "dist").glob("*.whl")
    return built.as_uri()


@pytest.fixture
def env(source: str, tmp_path: Path) -> dict[str, str]:
    """A reader's environment, but with the locked versions, so that a new release of a dependency changes nothing."""
    locks = "".join((ROOT / "requirements" / name).read_text() for name in ("base.txt", "dev.txt"))
    (tmp_path / "pins.txt").write_text("\n".join(re.findall(r"^\S+==\S+", locks, re.MULTILINE)))
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python3").symlink_to(Path(sys.executable).resolve())
    ours = ("CALLBOARD_", "QUEUE_", "PYTHON", "PYTEST_")
    return {name: value for name, value in os.environ.items() if not name.startswith(ours)} | {
        "SOURCE": source,
        "PIP_CONSTRAINT": str(tmp_path / "pins.txt"),
        "PATH": f"{tmp_path / 'bin'}:{os.defpath}",
    }


def board(address: str, path: str) -> str:
    with DIRECT.open(f"http://{address}/{path}", timeout=OUTPUT_S) as answer:
        return answer.read().decode()


def test_the_tutorial_works_word_for_word(env: dict[str, str], tmp_path: Path):
    address = env["CALLBOARD_WEB_ADDRESS"] = f"127.0.0.1:{free_port()}"
    with closing(Terminal(tmp_path / "1.log", env)) as first, closing(Terminal(tmp_path / "2.log", env)) as second:
        for mark, _kind, text in BLOCK.findall(PAGE):
            if mark.startswith("file: "):
                (tmp_path / "shop" / mark.removeprefix("file: ")).write_text(text)
                continue
            terminal = {"terminal 1": first, "terminal 2": second}[mark]
            if text.startswith("^C"):
                terminal.ctrl_c()
            for command, shown in COMMAND.findall(text):
                terminal.follow(command, shown)
        eventually(lambda: address in second.printed(), OUTPUT_S, "the node serves the dashboard")
        assert "order:4" in board(address, "jobs?q=state:completed")
        assert all(name in board(address, "job?id=order:4") for name in ("charge", "approved", "receipt"))
        assert "FileNotFoundError" in board(address, "job?id=receipt:3")
        eventually(lambda: "0 6 * * *" in board(address, "schedule"), OUTPUT_S, "the dashboard has read the entry")
        second.ctrl_c()


def test_output_must_match_but_for_the_dots():
    assert matches("... b ...\nd\n", "a  b c\nd")
    assert not matches("charged order 4\n", "charged order 4\ncharged order 4\n")
