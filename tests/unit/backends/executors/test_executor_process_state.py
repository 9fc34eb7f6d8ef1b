"""A function that is watched for changes to the process behaves as the original does."""

import subprocess
import sys

import pytest

PROGRAM = """
import contextlib, locale, os, signal
from concurrent.futures import ThreadPoolExecutor
from callboard.backends.interpreter.process_state import surroundings
surroundings.watch(), surroundings.watch_loaded(), surroundings.settle()
folder = os.getcwd()
def job():
    {}
    surroundings.after_job()
ThreadPoolExecutor().submit(job).result()
assert os.getcwd() == folder
"""


@pytest.mark.parametrize(
    "line",
    [
        "with contextlib.suppress(ValueError): signal.signal(signalnum=signal.SIGTERM, handler=print)",
        "with contextlib.suppress(ValueError): signal.signal(signal.SIGTERM, print)",
        "os.chdir(path='..'), locale.setlocale(category=locale.LC_ALL, locale='C')",
    ],
    ids=["keywords and refused", "refused", "keywords"],
)
def test_a_refused_call_and_keyword_arguments_do_no_harm(line):
    done = subprocess.run([sys.executable, "-c", PROGRAM.format(line)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


SAME = """
import asyncio, copy, inspect, locale, os, random, resource, signal, socket, time
from multiprocessing.reduction import ForkingPickler
from callboard.backends.interpreter.process_state import surroundings
from callboard.backends.interpreter.thread_interrupt import watch_sleep
def outcome(function, *args, **kwargs):
    try:
        return function(*args, **kwargs)
    except (TypeError, ValueError) as error:
        return type(error)
before = {module: dict(vars(module)) for module in (asyncio, locale, os, random, resource, signal, socket, time)}
surroundings.watch(), watch_sleep(), surroundings.watch_loaded(), surroundings.settle()
pairs = [(old, getattr(module, name)) for module, names in before.items() for name, old in names.items()
         if getattr(module, name) is not old]
assert len(pairs) > 20
for old, new in pairs:
    assert outcome(inspect.signature, new) == outcome(inspect.signature, old), old
    assert outcome(new, no_such_argument=1) is TypeError, old
    assert (new.__name__, new.__doc__, new in os.supports_fd) == (old.__name__, old.__doc__, old in os.supports_fd)
    assert type("Settings", (), {"function": new})().function is new, old
    assert ForkingPickler.loads(ForkingPickler.dumps(new)) is copy.deepcopy(new) is new, old
"""


def test_each_patched_function_keeps_its_signature_and_can_be_passed_around():
    done = subprocess.run([sys.executable, "-c", SAME], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
