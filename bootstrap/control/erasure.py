"""`Client.erase`: its arguments, its entry in the list of changes, and its log."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, Final

from callboard.core.checks import text
from callboard.core.cluster.command_check import BY_MAX
from callboard.core.definitions.argument_keys import stored_tag
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.job import job_here
from callboard.core.kv.values import ID_MAX
from callboard.core.monitoring.changes import ERASE, Changed, record
from callboard.core.text.printable import printable, quoted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.erasure.report import EraseReport
    from callboard.core.ports import JobStore

_LOG: Final = logging.getLogger("callboard.orders")


def customer_of(tenant: object, tag: object, serial: object, jobs: Sequence[str], keys: Sequence[str]) -> Customer:
    """Validate the arguments of an erasure. Raises InvalidArgument."""
    given = [one for one in (tenant, tag, serial) if one is not None]
    if len(given) != 1:
        raise InvalidArgument("erase takes exactly one of tenant, tag and serial; for several, erase each in turn")
    if not isinstance(given[0], str) or not given[0].strip():
        raise InvalidArgument(f"a tenant, tag or serial key is a string that is not empty, unlike {quoted(given[0])}")
    if isinstance(jobs, str) or isinstance(keys, str):
        raise InvalidArgument("erase takes jobs and keys as lists of strings")
    name = stored_tag(given[0])  # a pattern shortens tenants and serial keys in the same way
    return Customer(
        name if tenant else "",
        name if tag else "",
        name if serial else "",
        frozenset(text(one, "a job's id", ID_MAX) for one in jobs),
        frozenset(text(one, "a key", ID_MAX) for one in keys),
    )


def erase(store: JobStore, customer: Customer, by: str, timeout_s: float, *, dry_run: bool) -> EraseReport:
    """Erase a customer, and record who did. Neither the record nor the log names the customer."""
    caller = job_here()
    erasure = Erasure(store, customer, None if caller is None else caller.job_id)
    if dry_run:
        return erasure.preview()
    report = erasure.run(time.sleep, timeout_s)
    jobs, by = sum(report.jobs.values()), printable(by)[:BY_MAX]
    _LOG.info("admin command: %s erased a customer's data, with %d job(s)", by, jobs)
    if report.pending or report.shared_keys or report.shared_jobs or report.similar or report.calling_job:
        _LOG.warning("the erasure has left data that is shared, still in use or under a similar name: see its report")
    try:
        if jobs or report.states or report.keys or report.schedules:
            record(store, Changed(ERASE, by=by, number=jobs))
    except QueueError as error:
        _LOG.warning("the erasure took effect, but is missing in the list of changes: %s", error)
    return report
