"""A worker process has the table's patches, except the disabled ones. The testing kit leaves none behind."""

from __future__ import annotations

import subprocess
import sys

import pytest
from clikit import Place

from callboard.backends.interpreter.patches import PATCHES
from callboard.config.settings import NodeSettings
from callboard.core.errors import UnknownOption

APP = """
import asyncio, pkgutil, sys
import callboard
from callboard.backends.interpreter.patches import PATCHES

FUNCTIONS = [(name, pkgutil.resolve_name(target), function) for name, patch in PATCHES.items()
             for target, functions in patch.targets.items() if not target.startswith(("numpy", "uvloop"))
             for function in functions]

def is_ours(function):
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    return code is not None and "interpreter" in code.co_filename

def patched(quantifier):
    return [patch for patch in PATCHES if PATCHES[patch].targets and quantifier(is_ours(getattr(owner, function))
            for name, owner, function in FUNCTIONS if name == patch and hasattr(owner, function))]

async def program():
    await (await asyncio.create_subprocess_exec(sys.executable, "-S", "-c", "")).wait()

@callboard.job(name="snapshot")
async def snapshot():
    await callboard.current_job().astep("program", program)
    assert patched(all) == patched(any)
    print("patched:", *patched(all), ".")
"""
IN_A_TEST = """
import app, callboard.testing
def functions():
    return [vars(owner).get(function) for _, owner, function in app.FUNCTIONS]
before = functions()
with callboard.testing.inline() as queue:
    for _ in range(2):
        queue.push(app.snapshot.bind())
        assert functions() == before, app.patched(any)
"""


def python(folder, *arguments):
    (folder / "app.py").write_text(APP)
    done = subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize(("half", "method"), [(0, "auto"), (1, "spawn")])
def test_a_node_installs_all_but_the_disabled_patches(tmp_path, half, method):
    names = [name for name, patch in PATCHES.items() if patch.targets]
    disabled, kept = names[half::2], names[1 - half :: 2]
    place = Place(tmp_path)
    (tmp_path / "app.py").write_text(APP)
    with place.node("--start-method", method, *(f"--disable-patch={name}" for name in disabled), app="app") as node:
        place.ok("push", "snapshot")
        assert node.wait_event("job.output")["line"] == f"patched: {' '.join(kept)} ."


@pytest.mark.slow
def test_the_testing_kit_restores_what_it_patched(tmp_path):
    each_run = "patched: threads process_pools subprocesses async_timeouts async_drivers ."
    assert python(tmp_path, "-c", IN_A_TEST).splitlines() == [each_run] * 2


def test_an_unknown_patch_is_refused():
    with pytest.raises(UnknownOption, match="no patch is named 'thread'; use process_state, sleep, threads"):
        NodeSettings(app=(), store="memory://", disabled_patches=("thread",)).config()
