"""Only `backends/interpreter` reads the interpreter's internals, but for the exceptions that its page names."""

import re
import subprocess
import sys

from kit import ROOT

from callboard.core.execution.stopping import StepTimeout

INTERNALS = re.compile(
    r"\b(?:f_(?:locals|globals|code|lasti|lineno|back)|co_[a-z]+|(?:tb|cr|gi|ag)_(?:frame|await|lasti)|walk_(?:tb|stack)|"
    r"_getframe|currentframe|_current_frames|inspect\.stack|(?:import|from) (?:dis|opcode)|__closure__|getrefcount|"
    r"gc\.get_(?:objects|refer\w+)|_fut_waiter|_log_traceback|_[gs]et_running_loop|pythonapi)\b"
)


def test_the_page_names_each_read_outside_the_folder():
    found = {
        path.relative_to(ROOT).as_posix(): names
        for part in ("core", "actors", "backends", "bootstrap")
        for path in (ROOT / part).rglob("*.py")
        if path.parent != ROOT / "backends/interpreter" and (names := set(INTERNALS.findall(path.read_text())))
    }
    table = (ROOT / "docs/internals/workers.md").read_text().partition("## The interpreter's internals")[2]
    assert found == {path: set(names.split("`, `")) for path, names in re.findall(r"\| `(.+?)` \| `(.+?)` \|", table)}


def test_defining_a_job_loads_no_patch():
    code = "import sys, callboard; callboard.job; print(*(m for m in sys.modules if '.interpreter.' in m))"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert loaded == ["callboard.backends.interpreter.frames"]


def test_a_step_timeout_keeps_the_module_that_stored_failures_name():
    assert StepTimeout.__module__ == "callboard.core.execution.stopping"
