"""Keys and tenants without admission: plain jobs, of which no more are assigned at a time than those allow.

Nothing is admitted, held or reported. So it is what jobs with keys or tenants would reach if their admission were free.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import work
from callboard_peer import JOBS, NODE, enter, leave, opened, push, push_plain, setup

if TYPE_CHECKING:
    from callboard.core.records import Survey

__all__ = ["enter", "leave", "push", "push_plain", "setup"]
KEYS = 100
WORKER = ["-c", "import capped_peer; capped_peer.serve()", *NODE[2:], "--queue", f"default,keys,tenants:{work.SLOTS}"]


def push_key(numbers: list[int], _group: str) -> None:
    """Push a plain job to the queue that has one job for each key in flight."""
    opened[0].push(JOBS["noop"].bind(*numbers), queue="keys")


def push_tenant(numbers: list[int], _group: str) -> None:
    """Push a plain job to the queue that has as many jobs in flight as one round admits for tenants."""
    opened[0].push(JOBS["noop"].bind(*numbers), queue="tenants")


def serve() -> None:
    """Be a node whose plans keep within the caps."""
    from callboard.cli.main import main  # noqa: PLC0415 - the agent needs none of this
    from callboard.core.leader import assignment  # noqa: PLC0415 - as above
    from callboard.core.limits.free_slots import FREE_MAX  # noqa: PLC0415 - as above

    plan = assignment.plan

    def capped(survey: Survey, *more: Any, **options: Any) -> Any:
        held = sum(pool.held for view in survey.sessions for pool in view.pools)
        caps = {"keys": KEYS - held, "tenants": FREE_MAX - held}
        ready = {queue: max(0, min(jobs, caps.get(queue, jobs))) for queue, jobs in survey.ready.items()}
        return plan(survey._replace(ready=ready), *more, **options)

    assignment.plan = capped
    main()
