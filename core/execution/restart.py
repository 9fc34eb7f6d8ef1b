"""Restart intensity: how often a part may be restarted before its Supervisor gives up and the node exits."""

from __future__ import annotations

from typing import NamedTuple


class Intensity(NamedTuple):
    """A limit of `max_restarts` within any `window_s` seconds."""

    max_restarts: int = 5
    window_s: float = 10.0


class Restarts(NamedTuple):
    """The times of one part's latest restarts on the boot clock, at most `max_restarts` of them."""

    at_s: tuple[float, ...] = ()


def restart(restarts: Restarts, intensity: Intensity, now_s: float) -> tuple[Restarts, bool]:
    """Decide whether a part that died at `now_s` may be restarted.

    Returns:
        The history to keep, and True to restart it or False to give up. A restart that is refused is not counted.
    """
    recent = tuple(at_s for at_s in restarts.at_s if at_s > now_s - intensity.window_s)
    if len(recent) >= intensity.max_restarts:
        return Restarts(recent), False
    return Restarts((*recent, now_s)), True
