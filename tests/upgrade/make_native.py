"""Regenerates stored/3528eff2-celery: the tasks that `callboard.celery` of 1.5.0 has left in each store.

    .venv/bin/python tests/upgrade/make_native.py [KIND...]

Only for a mistake in `native_fill.py`, or to add a form of task: the files stand for users' data.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from make_stored import HERE, anonymous, servers
from old_version import V1_5, from_history, lay_out
from stored_data import FILES, KINDS, PAYLOAD_KEY, dumped, text_file

HOST_NAME = b"import platform, socket; platform.node = socket.gethostname = lambda: 'shop'"


def make(kind: str) -> None:
    """Fill one store, and write it down."""
    with ExitStack() as ending:
        shop = Path(ending.enter_context(TemporaryDirectory(prefix="shop-")))
        url = f"sqlite:///{shop}/jobs.db" if kind in FILES else ending.enter_context(getattr(servers, kind)()).url
        lay_out(shop / "lib", from_history(V1_5) | {"sitecustomize.py": HOST_NAME})
        env = {**os.environ, "PYTHONPATH": str(shop / "lib"), "CALLBOARD_STORE": url, "XDG_RUNTIME_DIR": str(shop)}
        if kind == "sealed":
            env["CALLBOARD_PAYLOAD_KEY"] = PAYLOAD_KEY
        for program in ("native_app.py", "native_fill.py"):
            shutil.copy(HERE / program, shop)
        for arguments in (("-m", "callboard", "migrate"), ("native_fill.py",)):
            subprocess.run([sys.executable, *arguments], cwd=shop, check=True, env=env)
        text_file(kind, f"{V1_5}-celery").write_text(anonymous(dumped(kind, url)))


if __name__ == "__main__":
    for each in sys.argv[1:] or (*KINDS, "mysql"):
        make(each)
