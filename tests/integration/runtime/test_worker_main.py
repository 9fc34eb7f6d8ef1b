"""A program whose jobs are in the module that is run: its node finds them, however it was started."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest
from kit import eventually

PROGRAM = """
import callboard
{how}

@callboard.job
def greet(name: str) -> str:
    return text.HELLO + name

if __name__ == "__main__":
    queue = callboard.connect("sqlite:///jobs.db")
    with callboard.Worker(queue, callboard.WorkerConfig(log_style="off")):
        print(queue.result(queue.push(greet.bind("Ada")), timeout=20))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("message", "file", "how"),
    [
        (("-m", "hall"), "hall/__main__.py", "from . import text"),
        (("-m", "hall.porter"), "hall/porter.py", "from . import text"),
        (("-m", "porter"), "porter.py", "from hall import text"),
        (("porter.py",), "porter.py", "from hall import text"),
        (("hall",), "hall/__main__.py", "import text"),
    ],
)
def test_the_node_finds_the_jobs_of_the_main_module(tmp_path, message, file, how):
    (tmp_path / "hall").mkdir()
    (tmp_path / "hall/__init__.py").touch()
    (tmp_path / "hall/text.py").write_text("HELLO = 'hello, '\n")
    (tmp_path / file).write_text(PROGRAM.format(how=how))
    done = subprocess.run(
        [sys.executable, *message], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout) == (0, "hello, Ada\n"), done.stderr


@pytest.mark.slow
def test_program_without_a_main_guard_fails_instead_of_spawning_forever(tmp_path):
    """The node imports the program to know its jobs, and so reaches the code that starts a node."""
    guarded, _, starts = PROGRAM.format(how="").partition('if __name__ == "__main__":\n')
    (tmp_path / "porter.py").write_text(f"open('imports', 'a').write('.')\n{guarded}{textwrap.dedent(starts)}")
    (tmp_path / "imports").touch()
    with subprocess.Popen([sys.executable, "porter.py"], cwd=tmp_path, stderr=subprocess.PIPE, text=True) as program:
        try:
            eventually(lambda: program.poll() is not None or (tmp_path / "imports").stat().st_size > 4, 60.0, "an end")
        finally:
            program.kill()
        message = program.stderr.read()
    assert program.returncode == 1
    assert 'below `if __name__ == "__main__":`' in message


@pytest.mark.ci
@pytest.mark.parametrize("message", [["-"], ["-c", PROGRAM.format(how="")]])
def test_program_without_a_file_gets_the_remedy(tmp_path, message):
    done = subprocess.run(
        [sys.executable, *message],
        cwd=tmp_path,
        input=PROGRAM.format(how=""),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert "put them into a module" in done.stderr.splitlines()[-1]
