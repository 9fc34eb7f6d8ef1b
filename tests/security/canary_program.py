"""The command line with introspection: at SIGUSR1 it writes the `repr` of every live callboard object.

The file is $CANARY_REPRS. With $CANARY_PLANT it shows secrets, which the search must find.
"""

import functools
import gc
import os
import signal
from pathlib import Path


def show(_number, _frame):
    """Write one line for each object; whole, or not at all."""
    lines = []
    gc.unfreeze()  # what a node has frozen would not be among its objects
    for thing in gc.get_objects():
        kind = type(thing)
        ours = thing.func if isinstance(thing, functools.partial) else kind
        if not str(getattr(ours, "__module__", "")).startswith("callboard"):
            continue
        try:
            lines.append(f"{kind.__name__}: {thing!r}")
        except (RuntimeError, AttributeError) as error:  # it is just being made or changed by another thread
            lines.append(f"{kind.__name__} can't be shown: {error}")
    path = Path(os.environ["CANARY_REPRS"])
    path.with_suffix(".new").write_text("\n".join(lines))
    path.with_suffix(".new").rename(path)


def plant():
    """Let addresses and keys be shown as they are."""
    from callboard.config import addresses  # noqa: PLC0415 - before anybody else imports it
    from callboard.core.cluster.envelope import ClusterKeys  # noqa: PLC0415 - as above
    from callboard.core.monitoring import previews  # noqa: PLC0415 - as above

    addresses.mask_url = str
    previews.without_passwords = lambda text, _patterns=(): text  # the log's own mask would hide them again
    ClusterKeys.__repr__ = lambda self: repr(self._keys)


if __name__ == "__main__":
    if "CANARY_PLANT" in os.environ:
        plant()
    signal.signal(signal.SIGUSR1, show)
    from callboard.__main__ import main

    main()
