"""What a worker process that runs several jobs offers to its batched functions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable


class BatchHost:
    """The state that all batched functions of this process share.

    Attributes:
        timeouts: The node's count of each job's runs that a batch has held up, by `Execution.job_key`.
        replace_process: Asks the node for another process, with the reason. None if no jobs share this one.
        kill_grace_s: The time in which a call that was stopped must end.
    """

    def __init__(self) -> None:
        self.timeouts: dict[str, int] = {}
        self.replace_process: Callable[[str], None] | None = None
        self.kill_grace_s = 0.0


batch_host: Final = BatchHost()
