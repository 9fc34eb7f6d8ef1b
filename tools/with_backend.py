"""Run a command with a temporary cluster backend in `CALLBOARD_CLUSTER`: with_backend.py etcd COMMAND..."""

import os
import subprocess
import sys

import pytest
import servers


def main(name: str, *command: str) -> int | str:
    """Return the command's exit code, or why there is no such server."""
    try:
        with getattr(servers, name)() as server:
            return subprocess.call(command, env={**os.environ, "CALLBOARD_CLUSTER": server.url})  # noqa: S603 - the Makefile's
    except (pytest.skip.Exception, pytest.fail.Exception, servers.Broken) as error:
        return f"can't start {name}: {error}\nName a server of your own: BACKEND={name}://HOST:PORT"
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
