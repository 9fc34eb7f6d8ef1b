"""The manual's pictures of the store that `board.py` has filled, with a node at work on it.

Jobs, failures and the last five minutes are real. The hour before and yesterday are made up: written as nodes and
people would have written them.
"""

from __future__ import annotations

import shutil
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

import boardjobs
import pasts
from browser import WIDE, board, browsers
from changekit import DAY, Earlier
from clikit import Place

from callboard.backends.clock import SystemClock
from callboard.client import Client
from callboard.config.stores import open_cluster
from callboard.control.commands import carry_out
from callboard.core.messages import AdoptCluster, SetKeyLimit, SetPaused
from callboard.core.monitoring.rollups import KeyUse
from callboard.core.monitoring.versions import Started, record_version

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

NODE: Final = "shop-1"
USER: Final = "oncall"
SLOTS: Final = {"emails": 24, "imports": 8, "exports": 4, "charges": 4}
_USUAL: Final = {
    "emails": ("mail_receipt", 5_200),
    "imports": ("import_row", 2_400),
    "exports": ("export_order", 500),
    "charges": ("charge", 11),
}
"""Runs of a minute."""
_REAL_MINUTES: Final = 5
"""After so many, the board knows that the queues become shorter."""
_BAD_MINUTES: Final = 10
_DEPLOYED_MINUTES_AGO: Final = 12
_PICTURES: Final = {
    "first": ("", "#queues"),
    "failures": ("failures", "footer"),
    "work": ("work", "footer"),
    "changes": ("changes?at={bad_ms}", "footer"),
}
"""Each picture's page, and the last element that it shows."""
_BOTTOM: Final = "return Math.ceil(document.querySelector('{}').getBoundingClientRect().bottom) + 12"


def _past(store: JobStore, failed: int) -> None:
    """A calm hour; then a deploy, after which the mails fail."""
    now = store.store_now_ms() // 60_000
    entries = []
    for ago in (*range(1, 75), *range(DAY - 15, DAY + 75)):
        runs = {
            queue: (queue, name, usual * (90 + ago * 13 % 21) // 100, boardjobs.TOOK_S[name])
            for queue, (name, usual) in _USUAL.items()
        }
        if ago <= _BAD_MINUTES:
            runs["emails"] = ("emails", "mail_receipt", 0, 0.1, failed // _BAD_MINUTES, "ConnectionRefusedError")
        waits_s = [(1 + ago * 7 % 5) * 0.02 * 1.2**step for step in range(20)]
        entries += [
            pasts.pools_minute(now - ago, runs.values(), NODE, sum(SLOTS.values()), waits_s),
            pasts.leaders_minute(now - ago),
            pasts.keys_minute(now - ago, {"stripe": KeyUse(runs["charges"][2])}),
        ]
    pasts.write(store, entries)
    for version, ago in (("2.13.2", 3 * DAY), ("2.14.0", _DEPLOYED_MINUTES_AGO)):
        record_version(Earlier(store, now, ago), Started(f"boot-{version}", NODE, "app:boardjobs", version), [])
    for rate, ago in ((2, 2 * DAY), (3, 34)):
        carry_out(Earlier(store, now, ago), SetKeyLimit("stripe", None, rate, 10.0), by=USER)
    carry_out(store, SetPaused("exports", paused=True), by=USER)


def take(url: str, failed: int, folder: Path) -> None:
    """Takes six minutes: the node works for five."""
    with tempfile.TemporaryDirectory(prefix="callboard-pictures-") as made, closing(Client(url)) as client:
        place = Place(Path(made))
        place.env |= {"CALLBOARD_STORE": url, "CALLBOARD_APP_VERSION": "2.14.0"}
        shutil.copy(boardjobs.__file__, made)
        with closing(open_cluster(url, SystemClock())) as cluster:  # it was filled under a term that none gave
            carry_out(
                Earlier(client.store, client.store.store_now_ms() // 60_000, 3 * DAY),
                AdoptCluster(cluster.cluster_id, cluster.characteristics.name),
                by=USER,
            )
        time.sleep(-time.time() % 60)  # so that the node's minute follows the last one that is made up
        _past(client.store, failed)
        bad_ms = client.store.store_now_ms() - _BAD_MINUTES * 60_000
        queues = [word for queue, slots in SLOTS.items() for word in ("--queue", f"{queue}:{slots}")]
        with (
            place.node(
                "--node-id",
                NODE,
                "--executor",
                "thread",
                "--lease-ttl",
                "15",
                "--session-ttl",
                "15",
                *queues,
                app="boardjobs",
                program=("-m", "callboard"),
            ),
            board(place, "--role", "operate", "--name", "shop", "--user-header", "X-User") as address,
            browsers(Path(made)) as browser,
        ):
            time.sleep(_REAL_MINUTES * 60 + 10 - time.time() % 60)  # the node's minutes are those of the clock
            window = browser()
            window.devtools("Network.enable")
            window.devtools("Network.setExtraHTTPHeaders", headers={"X-User": USER})
            for name, (page, last) in _PICTURES.items():
                window.open(address + page.format(bad_ms=bad_ms))
                window.size(WIDE[0], window.run(_BOTTOM.format(last)))
                window.picture(folder / f"board-{name}.png")
