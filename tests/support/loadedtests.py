"""The processes of a run are forks of one that has collected and chosen its tests.

`python loadedtests.py SOCKET` is what xdist starts as if it were a Python; it stands for the fork, which ends with it.
"""

from __future__ import annotations

import os
import shlex
import signal
import sys
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING

import commandhost

if TYPE_CHECKING:
    import pytest


def load(config: pytest.Config) -> commandhost.Host:
    """Collect the tests in a process of its own, and have xdist use forks of it; end the run where that fails."""
    import pytest  # noqa: PLC0415 - who only stands for a fork needs none of it
    from tiers.plugin import arguments  # noqa: PLC0415 - as above

    try:
        host = commandhost.Host("loadedtests", *arguments(config))
    except commandhost.NotLoadedError as error:
        pytest.exit(f"the tests can't be collected:\n{error}", pytest.ExitCode.INTERRUPTED)
    python = shlex.join([sys.executable, __file__, host.address])
    config.option.tx = [f"popen//python={python}"] * len(config.option.tx)
    return host


def collect(args: tuple[str, ...]) -> None:
    """Import all test modules, as pytest does; where that fails, print why and exit."""
    import pytest  # noqa: PLC0415 - as above

    with redirect_stdout(StringIO()) as reported:
        code = pytest.main([*args, "--collect-only", "-qq", "-n", "0", "-p", "no:cacheprovider"])
    if code not in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
        sys.stdout.write(reported.getvalue().partition("\n\n")[2])  # behind the files that are as they should be
        sys.exit(code)
    if strategies := sys.modules.get("hypothesis.strategies"):
        strategies.text().validate()  # builds Hypothesis's Unicode tables once; in a new clone each fork would


def main() -> None:
    """Run the first input on stdin, as xdist expects of a Python."""
    exec(eval(sys.stdin.readline()), {"__name__": "__main__"})  # noqa: S307, S102 - from the run's first process


def _stand(address: str) -> int:
    fork = commandhost.Forked(commandhost.fork(address, (), Path.cwd(), dict(os.environ), (0, 1, 2)))
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _frame: fork.send_signal(number))
    return fork.wait()


if __name__ == "__main__":
    sys.exit(_stand(sys.argv[1]))
