"""Starting the template process."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from callboard.backends.job_secrets import hide
from callboard.backends.system.posix import raise_file_limit

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.backends.job_secrets import Secrets

_ONE_THREAD: Final = (
    "OPENBLAS_NUM_THREADS", "OMP_NUM_THREADS", "MKL_NUM_THREADS", "NUMEXPR_NUM_THREADS", "VECLIB_MAXIMUM_THREADS",
)
"""Libraries that start threads at import, unless these say 1; then a fork would be unsafe."""
_TEMPLATE: Final = "callboard.backends.executors.template"


def start_template(variables: Mapping[str, str],
                   secrets: Secrets) -> tuple[subprocess.Popen[bytes], socket.socket, int]:
    """Start the template. It is signalled to exit when the calling thread ends.

    Returns its process, our end of its socket, and the reading end of its output. Raises OSError, and nothing is left
    open then.
    """
    environment = {**dict.fromkeys(_ONE_THREAD, "1"), **os.environ, **variables}
    hide(environment, secrets)
    with ExitStack() as ours, ExitStack() as its:
        sock, its_sock = socket.socketpair()
        ours.enter_context(sock)
        its.enter_context(its_sock)
        output, its_output = os.pipe()
        ours.callback(os.close, output)
        its.callback(os.close, its_output)
        process = subprocess.Popen(  # noqa: S603 - our own interpreter, our own module
            [sys.executable, "-P", "-m", _TEMPLATE, str(its_sock.fileno()), str(os.getpid()),
             str(raise_file_limit())],
            pass_fds=[its_sock.fileno()], stdin=subprocess.DEVNULL, stdout=its_output, stderr=its_output,
            env=environment, start_new_session=True,
        )
        ours.pop_all()
    return process, sock, output
