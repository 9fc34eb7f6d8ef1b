"""Stores as the board finds them: many failures, jobs behind a key, and queues that grew or shrank."""

from __future__ import annotations

import re
from html import unescape

from pasts import leaders_minute, pools_minute, write

from callboard.core.body import encode_body
from callboard.core.error_record import encode_error
from callboard.core.records import (
    Assignment,
    ErrorRecord,
    Held,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)
from callboard.core.storage.key_spec import KeySpec, pack_key_spec


def read(html, between=""):
    """As a person reads it; `between`: only the first element that begins so, such as `h1`."""
    if between:
        html = re.search(rf"(?s)<{between}[^>]*>(.*?)</{between.split()[0]}>", html)[1]
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", html)).split())


class MadeUp:
    """A node that leads and does nothing by itself."""

    def __init__(self, store, *queues, slots=2):
        self.store, self._pushed = store, 0
        self._epoch = store.begin_term(TermClaim("c1", "memory", 1, "boot"))
        pools = [PoolReport(queue, (QueueShare(queue),), slots, 2_000) for queue in queues]
        self._session = store.open_session(NodeInfo("n1", "boot"), 3_600.0, pools)

    def push(self, queue, jobs, key="", text=""):
        """So many, named charge."""
        key_spec = pack_key_spec(KeySpec(queue, (key,))) if key else None
        self._pushed += jobs
        body = encode_body("charge", {"text": text}, {})
        self.store.push(
            [
                NewJob(f"j{number:06}", "charge", queue, body, max_attempts=1, gate=key_spec)
                for number in range(self._pushed - jobs, self._pushed)
            ]
        )

    def take(self, queue, jobs):
        """The node has so many of those that are ready."""
        self.store.assign(self._epoch, Plan((Assignment(self._session, queue, queue, jobs),)))
        return self.store.take(self._session, [queue])

    def start(self, jobs):
        """These, which the node has, begin to run."""
        self.store.mark_started(self._session, [one.held for one in jobs])

    def end(self, queue, jobs, error=""):
        """So many complete, or fail permanently with this kind of error."""
        kind = OutcomeKind.FAILED if error else OutcomeKind.COMPLETED
        record = encode_error(ErrorRecord(error, "no answer")) if error else None
        self.store.finish(
            self._session,
            [Outcome(Held(one.ref, one.id, one.token), kind, error=record) for one in self.take(queue, jobs)],
        )

    def fail(self, queue, jobs, error):
        """So many new ones, in a queue in which none is ready."""
        self.push(queue, jobs)
        self.end(queue, jobs, error)

    def past(self, **queues):
        """Twenty minutes in which 80 jobs ended each; of each queue what waited at last, and more by how many."""
        last = self.store.store_now_ms() // 60_000 - 1
        for ago in range(20):
            waiting = {queue: max(0, jobs - ago * more) for queue, (jobs, more) in queues.items()}
            write(
                self.store,
                [
                    leaders_minute(last - ago, waiting),
                    pools_minute(last - ago, [(queue, "charge", 80, 1.0) for queue in queues]),
                ],
            )
