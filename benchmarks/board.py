"""Count the dashboard's reads as a store fills, and check its numbers: `benchmarks/board.py [--waiting N]`.

Two places on one server: one with N ready and N/10 failed jobs, and one with a hundredth of that. In both, 200 jobs
wait for a key that lets none run (`--keyed`: a share of N besides). The causes of failures are counted as a leader
does it. Then each page under the tabs is opened by a board that has just started, so nothing is kept from another load.

Of each page it prints the rows that the store gave it; what the server says that it did for them (PostgreSQL: entries
of tables and indexes that it read; Redis: commands, also those within scripts); and whether the page has the numbers
that the store has. Exit code 1: a page of the full place was given more rows, or has a wrong number.

`--pictures docs/pictures` takes the manual's pictures of the last full place: see `boardpictures.py`.
"""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import boardpages
import growth
from measure import table

from callboard.backends.clock import SystemClock
from callboard.client import Client
from callboard.config.stores import open_store
from callboard.core.body import encode_body
from callboard.core.error_record import read_error
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import JobState, KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.runtime.cause_counter import CauseCounter

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.ports import JobStore

KEYED: Final = 200
WAITING_LEAST: Final = 100_000
BESIDE_THE_RAIL: Final = ("/queue?name=charges", "/jobs?q=state:failed")
SLACK_ROWS: Final = 20
"""So many more are no growth: a minute may have ended between two looks."""
_ENDS_S: Final = 30.0
_READ: Final = """SELECT (SELECT coalesce(sum(seq_tup_read), 0) FROM pg_stat_user_tables)
    + (SELECT coalesce(sum(idx_tup_read), 0) FROM pg_stat_user_indexes)"""
_OTHERS: Final = """SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"""


class Seen(NamedTuple):
    """One load of a page.

    Attributes:
        rows: that the store gave.
        work: of its server; None: that does not say.
        lacks: numbers of the store's that are not on the page; None: none are expected there.
    """

    rows: int
    work: int | None
    took_ms: float
    lacks: Sequence[int] | None


def fill(url: str, waiting: int, keyed: int) -> dict[str, list[int]]:
    """Returns the numbers that each page has to show, by its address."""
    with closing(open_store(url, SystemClock())) as store:
        place = boardpages.Place(store)
        place.open()
        place.fill(waiting, waiting // 10)
        store.close_session(place.session)
        set_key_limit(store, "stripe", KeyLimit(running=0))
        gate, body = pack_key_spec(KeySpec("charges", ("stripe",))), encode_body("charge", {}, {})
        for start in range(0, keyed, growth.PUSH):
            store.push(
                [
                    NewJob(f"c{number:08}", "charge", "charges", body, gate=gate)
                    for number in range(start, min(keyed, start + growth.PUSH))
                ]
            )
        CauseCounter(store, lambda *args, **more: sys.exit(f"{args}: {more}")).count(store.counts())
        return _expected(store, keyed)


def _expected(store: JobStore, keyed: int) -> dict[str, list[int]]:
    """No job waits for its time, so all that is delayed waits. The failed list is read whole."""
    counts, causes, mark = store.counts(), Counter[str](), None
    while True:
        page = store.in_order(JobState.FAILED, None, 1_000, mark)
        causes.update(read_error(job.error).kind for job in page.jobs)
        if (mark := page.next) is None:
            break
    waits, failed = [one.ready + one.delayed for one in counts], sum(one.failed for one in counts)
    return {
        "/": [sum(waits), *waits, *causes.values()],
        "/queue": [*waits, failed],
        "/queue?name=charges": [keyed],
        "/work": [keyed],
        "/failures": [failed, *causes.values()],
        "/jobs": [sum(one.ready for one in counts), failed],
        "/jobs?q=state:failed": [failed],
    }


def _rows_in(found: object) -> int:
    """Records and numbers by name in what a read returned; a record that only holds lists of others is none."""
    if isinstance(found, dict):
        return len(cast("dict[object, object]", found))
    if not isinstance(found, (tuple, list)):
        return 0
    parts = cast("Sequence[object]", found)
    inside = sum(map(_rows_in, parts))
    return max(1, inside) if hasattr(parts, "_fields") else inside


def _count_rows(store: JobStore, rows: list[int]) -> None:
    """Each read adds its rows to the list; not those that another read is made of."""
    depth = [0]

    def counted(read: Callable[..., Any]) -> Callable[..., Any]:
        def reads(*args: Any, **more: Any) -> Any:
            depth[0] += 1
            try:
                found = read(*args, **more)
            finally:
                depth[0] -= 1
            rows.append(0 if depth[0] else _rows_in(found))
            return found

        return reads

    for name in dir(type(store)):
        if not name.startswith("_") and callable(getattr(type(store), name)):
            setattr(store, name, counted(getattr(store, name)))


def _work(url: str) -> int | None:
    """Return the server's work so far. PostgreSQL reports it for connections which have ended."""
    server = url.partition("?")[0]
    if url.startswith("redis"):
        import redis  # noqa: PLC0415 - only who uses this server needs its driver

        with closing(redis.Redis.from_url(server)) as own:
            return sum(one["calls"] for one in cast("Any", own).info("commandstats").values())
    if not url.startswith("postgresql"):
        return None
    import psycopg  # noqa: PLC0415 - as above

    with psycopg.connect(server, autocommit=True) as db:
        until_s = time.monotonic() + _ENDS_S
        while db.execute(_OTHERS).fetchall()[0][0]:
            if time.monotonic() > until_s:
                sys.exit("others are connected to this database: what it read can't be told apart")
            time.sleep(0.02)  # the server tells nobody when a connection has ended
        return int(db.execute(_READ).fetchall()[0][0])


def _open(url: str, address: str) -> tuple[str, int, float]:
    """A page, its rows, and its milliseconds."""
    from asgikit import Http  # noqa: PLC0415 - from tests/, which main() adds to the path

    from callboard.web.application import Site  # noqa: PLC0415 - an extra

    client, rows = Client(url), list[int]()
    try:
        http = Http(Site(client, lambda _: ("ada", "read")).application(()))
        _count_rows(client.store, rows)
        began_s = time.perf_counter()
        answer = http.get(address)
        took_ms = (time.perf_counter() - began_s) * 1_000
    finally:
        client.queue.close()
        client.close()
    if answer.status_code != 200:  # noqa: PLR2004 - OK
        sys.exit(f"{address}: {answer.status_code} {answer.text[:500]}")
    return answer.text, sum(rows), took_ms


def load_pages(url: str, expected: Mapping[str, Sequence[int]]) -> dict[str, Seen]:
    """At each page."""
    from callboard.web.application import TABS  # noqa: PLC0415 - an extra

    found: dict[str, Seen] = {}
    for address in (*(f"/{path}" for paths in TABS for path in paths), *BESIDE_THE_RAIL):
        before = _work(url)
        page, rows, took_ms = _open(url, address)
        after = _work(url)
        numbers = set(re.findall(r"\d+(?:,\d{3})*(?!\+| or more|[\d,]\d|\d)", re.sub(r"<[^>]*>", " ", page)))
        lacks = [one for one in expected[address] if f"{one:,}" not in numbers] if address in expected else None
        found[address] = Seen(rows, None if before is None or after is None else after - before, took_ms, lacks)
    return found


def compare(
    urls: Sequence[str],
    waiting: int,
    keyed_share: float = 0.0,
    times: int = 100,
) -> tuple[list[list[str]], list[str]]:
    """Fill a place, and one that has so many times less. Returns a row for each page, and what is wrong."""
    expected = [
        fill(url, jobs, KEYED + round(jobs * keyed_share))
        for url, jobs in zip(urls, (waiting // times, waiting), strict=True)
    ]
    small, full = (load_pages(url, numbers) for url, numbers in zip(urls, expected, strict=True))
    rows: list[list[str]] = []
    wrong: list[str] = []
    for address, one in full.items():
        few = small[address]
        lacks = [*(few.lacks or ()), *(one.lacks or ())]
        true = "none to compare" if one.lacks is None else f"NO: it lacks {lacks}" if lacks else "yes"
        work = "" if few.work is None or one.work is None else f"{few.work:,} / {one.work:,}"
        rows.append([address, f"{few.rows:,} / {one.rows:,}", work, f"{few.took_ms:.0f} / {one.took_ms:.0f}", true])
        wrong += [f"{address} lacks {lacks}"] if lacks else []
        wrong += [f"{address} got {one.rows:,} rows, and {few.rows:,}"] if one.rows > few.rows + SLACK_ROWS else []
    return rows, wrong


def main() -> None:
    """Fill, look and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", default="postgresql,redis")
    parser.add_argument("--waiting", type=int, default=1_000_000)
    parser.add_argument("--keyed", type=float, default=0.0, help="such as 1: as many wait for a key as are ready")
    parser.add_argument("--pictures", type=Path, metavar="FOLDER", help="take the manual's pictures")
    options = parser.parse_args()
    if options.waiting < WAITING_LEAST:
        parser.error(f"--waiting must be {WAITING_LEAST:,} at least, or the small place does not fill a page of jobs")
    wrong: list[str] = []
    kinds = options.stores.split(",")
    for kind in kinds:
        with ExitStack() as cleanup:
            urls = growth.addresses(kind, cleanup)
            rows, faults = compare(urls, options.waiting, options.keyed)
            if options.pictures and kind == kinds[-1]:
                import boardpictures  # noqa: PLC0415 - it needs tests/ on the path

                boardpictures.take(urls[1], options.waiting // 10, options.pictures)
        print(f"\n{kind}, with {options.waiting // 100:,} / {options.waiting:,} ready jobs and a tenth failed\n")
        print(table(["page", "rows", "the server's work", "ms", "numbers agree"], rows), flush=True)
        wrong += [f"{kind}: {fault}" for fault in faults]
    sys.exit("\n".join(wrong) or 0)


if __name__ == "__main__":
    sys.path[:0] = [str(Path(__file__).parents[1] / folder) for folder in ("tests", "tests/support")]
    main()
