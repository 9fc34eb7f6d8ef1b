"""Time the dashboard's pages as a store fills: `benchmarks/boardpages.py [--stores sqlite,postgresql]`.

Two places on one server: an empty one, and one with a million waiting and 100,000 failed jobs. Each page is drawn on
both in turn, each time with reads of its own, as the first one who looks after two seconds gets it. No node runs, so
none is asked. Before that, the failed list is looked through, as by somebody who has had the board open for a while.
Prints a table; with `--reads`, also what each read of the store took in the full place.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import growth
from measure import table

from callboard.client import Client
from callboard.core.body import encode_body
from callboard.core.error_record import encode_error
from callboard.core.records import ErrorRecord, Held, JobState, NewJob, Outcome, OutcomeKind
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import JobStore

JOBS: Final = {"imports": "import_row", "emails": "mail_receipt", "exports": "export_order"}
"""By their queues."""
CAUSES: Final = (
    *[("ConnectionRefusedError", "[Errno 111] Connection refused", "mail.py", "send")] * 7,
    *[("TimeoutError", "the mail server did not answer", "mail.py", "send")] * 2,
    ("KeyError", "'first_name'", "receipts.py", "render"),
)
"""Of ten failures."""
PAGES: Final = {
    "Overview": "/",
    "Queues": "/queue?name=emails",
    "Jobs, failed": "/jobs?q=state:failed",
    "Jobs, ready": "/jobs?q=state:ready",
    "Jobs, by an argument": "/jobs?q=state:ready to:user5*",
    "Job types": "/job-types",
    "Limits": "/work",
    "Failures": "/failures",
    "Changes": "/changes",
    "Nodes": "/nodes",
    "Cron": "/schedule",
    "Workflows": "/workflows",
    "Workflow": "/workflow?id={flow}",
    "Job": "/job?id={job}",
}


def workflow(name: str) -> list[NewJob]:
    """Ten steps, one after the other, of which none can begin."""
    names = [f"s{number}" for number in range(10)]
    steps = [
        StepPlan(
            one, tuple(names[max(0, at - 1) : at]), always=False, many=False, delay_s=0.0, jobs=bytearray([At.WAITS])
        )
        for at, one in enumerate(names)
    ]
    body = encode_body("work", {"to": "somebody"}, {})
    return [
        NewJob(name, FLOW_NAME, "emails", pack_body(steps), waits=True),
        *(NewJob(step.job_id(name, 0), "work", "emails", body, waits=True) for step in steps),
    ]


@dataclass
class Place(growth.Place):
    """A store that is filled as a cluster would fill it."""

    queue: str = "emails"

    def fill(self, waiting: int, failed: int) -> None:
        """Have so many failed, for three reasons, then push those that wait, into three queues."""
        self.store.push(workflow("flow"))
        for start in range(0, failed, growth.CHUNK):
            self.add(self.queue, min(growth.CHUNK, failed - start))
            self.assign(min(growth.CHUNK, failed - start))
            self.fail()
        for number, queue in enumerate(JOBS):
            self.add(queue, (waiting + number) // len(JOBS))

    def add(self, queue: str, count: int) -> None:
        """Push so many."""
        end = self.pushed + count
        while self.pushed < end:
            step = range(self.pushed, min(end, self.pushed + growth.PUSH))
            bodies = [encode_body(JOBS[queue], {"to": f"user{n}@example.org"}, {}) for n in step]
            self.store.push(
                [
                    NewJob(f"j{n:08}", JOBS[queue], queue, body, max_attempts=1)
                    for n, body in zip(step, bodies, strict=True)
                ]
            )
            self.pushed += len(step)

    def fail(self) -> None:
        """Fail the assigned jobs permanently."""
        outcomes = []
        for number, job in enumerate(self.store.take(self.session, [self.queue])):
            kind, message, file, function = CAUSES[number % len(CAUSES)]
            traceback = f'  File "/srv/{file}", line 7, in {function}\n    call()'
            error = ErrorRecord(kind, message, traceback)
            outcomes.append(Outcome(Held(job.ref, job.id, job.token), OutcomeKind.FAILED, error=encode_error(error)))
        self.store.finish(self.session, outcomes)


class Board:
    """The pages of one place."""

    def __init__(self, url: str, store: JobStore) -> None:
        from asgikit import Http  # noqa: PLC0415 - from tests/, which main() adds to the path

        from callboard.web.application import Site  # noqa: PLC0415 - an extra

        self.client = Client(url)
        self._site = Site(self.client, lambda _: ("ada", "read"))
        self._http = Http(self._site.application(()))
        self._job = next((job.id for job in store.jobs(JobState.READY, None, 1)), "")
        self.reads_ms: dict[str, list[float]] = {}

    def watch(self) -> None:
        """Note how long each read takes."""
        store = self.client.store

        def timed(name: str, read: Callable[..., Any]) -> Callable[..., Any]:
            def reads(*args: Any, **more: Any) -> Any:
                began_s = time.perf_counter()
                try:
                    return read(*args, **more)
                finally:
                    self.reads_ms.setdefault(name, []).append((time.perf_counter() - began_s) * 1_000)

            return reads

        for name in dir(type(store)):
            if not name.startswith("_") and callable(getattr(type(store), name)):
                setattr(store, name, timed(name, getattr(store, name)))

    def know(self) -> None:
        """Look until the failed list is known."""
        while not self._whole():
            self.load_ms("/failures")

    def _whole(self) -> bool:
        return "They are being counted" not in self._http.get("/failures").text

    def load_ms(self, path: str) -> float:
        """Milliseconds of one page, all its reads included."""
        self._site._reads.renew()  # noqa: SLF001 - as if two seconds had gone by
        began_s = time.perf_counter()
        answer = self._http.get(path.format(job=self._job, flow="flow"))
        took_ms = (time.perf_counter() - began_s) * 1_000
        if answer.status_code != 200 and self._job:  # noqa: PLR2004 - there is no job in an empty store
            sys.exit(f"{path}: {answer.status_code} {answer.text[:500]}")
        return took_ms


def main() -> None:
    """Fill, measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", default=",".join(growth.STORES))
    parser.add_argument("--waiting", type=int, default=1_000_000)
    parser.add_argument("--failed", type=int, default=100_000)
    parser.add_argument("--reads", action="store_true", help="also show what each read took")
    parser.add_argument("--rounds", type=int, default=15, help="looks at each page")
    options = parser.parse_args()
    rows: dict[str, list[str]] = {page: [page] for page in PAGES}
    for kind in options.stores.split(","):
        with ExitStack() as cleanup:
            urls = growth.addresses(kind, cleanup)
            empty, full = (Place(store) for store in growth.opened(urls, cleanup))
            for place in (empty, full):
                place.open()
            began_s = time.perf_counter()
            full.fill(options.waiting, options.failed)
            print(f"{kind}: filled after {time.perf_counter() - began_s:.0f} s", flush=True)
            for place in (empty, full):
                place.store.close_session(place.session)
            boards = [Board(url, place.store) for url, place in zip(urls, (empty, full), strict=True)]
            boards[1].know()
            if options.reads:
                boards[1].watch()
            for page, path in PAGES.items():
                times_ms = [[board.load_ms(path) for board in boards] for _ in range(options.rounds + 1)][1:]
                a, b = (statistics.median(column) for column in zip(*times_ms, strict=True))
                rows[page].append(f"{a:.0f} / {b:.0f}")
                print(f"{kind}: {page}: {a:.1f} ms and {b:.1f} ms", flush=True)
                for name, reads_ms in sorted(boards[1].reads_ms.items(), key=lambda item: -sum(item[1])):
                    each = len(reads_ms) / (options.rounds + 1)
                    print(f"    {name}: {statistics.median(reads_ms):.1f} ms, {each:.1f} times")
                boards[1].reads_ms.clear()
            for board in boards:
                board.client.close()
    print(table(["page, ms empty / full", *options.stores.split(",")], list(rows.values())))
    print(
        f"{options.waiting:,} waiting and {options.failed:,} failed jobs; {os.cpu_count()} cores, load "
        f"{os.getloadavg()[0]:.1f} at the end"
    )


if __name__ == "__main__":
    sys.path[:0] = [str(Path(__file__).parents[1] / folder) for folder in ("tests", "tests/support")]
    main()
