"""The `sitecustomize` of the first two releases. They need system calls that conda-forge's Python does not offer."""

import ctypes
import os
import signal


def _call(number, *arguments):
    if (result := ctypes.CDLL(None, use_errno=True).syscall(number, *arguments)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


vars(os).setdefault("pidfd_open", lambda pid: _call(434, pid, 0))
vars(signal).setdefault("pidfd_send_signal", lambda pidfd, number: _call(424, pidfd, int(number), None, 0))
