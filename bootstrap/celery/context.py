"""The request of a running task: `self.request`."""

from __future__ import annotations

import uuid
from typing import Any, Final

_REPR_MAX: Final = 1024


class Context:
    """The request of one run. Unset fields have the defaults below."""

    args: Any = None
    kwargs: Any = None
    called_directly: bool = True
    callbacks: Any = None
    chain: Any = None
    chord: Any = None
    correlation_id: str | None = None
    delivery_info: dict[str, Any] | None = None
    errbacks: Any = None
    eta: Any = None
    expires: Any = None
    group: str | None = None
    group_index: int | None = None
    headers: dict[str, Any] | None = None
    hostname: str | None = None
    id: str | None = None
    ignore_result: bool = False
    is_eager: bool = False
    is_entering: bool = False  # within a subclass's `__call__`, and not yet in the task's function
    logfile: Any = None
    loglevel: Any = None
    origin: str | None = None
    parent_id: str | None = None
    properties: Any = None
    replaced_task_nesting: int = 0
    reply_to: str | None = None
    retries: int = 0
    root_id: str | None = None
    shadow: str | None = None
    soft_time_limit: float | None = None
    stamped_headers: Any = None
    stamps: Any = None
    time_limit: float | None = None
    timelimit: Any = None
    utc: bool | None = None

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.children: list[Any] = []
        self.asked: list[tuple[Any, dict[str, Any]]] = []  # retries that were not raised, and what is changed in each
        self.custom_state: tuple[str, Any] | None = None  # the run's latest custom state and its meta
        self.update(*args, **kwargs)

    def update(self, *args: Any, **kwargs: Any) -> None:
        """Set fields from a dict or by keyword."""
        given = dict(*args, **kwargs)
        vars(self).update(given)
        if "timelimit" in given:
            self.time_limit, self.soft_time_limit = given["timelimit"] or (None, None)

    def clear(self) -> None:
        """Remove all fields that were set."""
        vars(self).clear()

    def id_of(self, what: str) -> str:
        """Derive an id for something that this run pushes. It is the same in every attempt."""
        return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{self.id}:{what}"))

    def get(self, key: str, default: Any = None) -> Any:
        """Return a field, or `default` if there is none."""
        return getattr(self, key, default)

    def __getattr__(self, name: str) -> Any:
        """On a node, look up a header by name, or compute the rarely used `argsrepr` and `kwargsrepr`."""
        headers = vars(self).get("headers") or {}
        if name in headers and not self.is_eager:
            return headers[name]
        if name in ("argsrepr", "kwargsrepr") and self.origin is not None:
            shown = repr(tuple(self.args) if name == "argsrepr" else self.kwargs)
            return shown if len(shown) <= _REPR_MAX else f"{shown[:_REPR_MAX]}..."
        raise AttributeError(f"'Context' object has no attribute {name!r}")

    def __repr__(self) -> str:
        return f"<Context: {vars(self)!r}>"
