"""When a problem's alert begins and ends, and the stored entry by which the next node continues them."""

from __future__ import annotations

from collections import Counter
from dataclasses import astuple, replace
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from callboard.core.codec import decode_or_none, encode
from callboard.core.kv.kinds import ALERTS
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put
from callboard.core.monitoring.problems import Alert, Kind, Status

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.kv.store import KvStore
    from callboard.core.monitoring.problems import Problem

CONFIRM_S: Final = 30.0
"""For how long a problem of `_PASSING` must last. A deploy or a failover causes them for less."""
QUIET_S: Final = 60.0
"""For how long a problem must be gone before it is resolved. That doubles each time it comes back."""
FLAPPING_S: Final = 3_600.0
"""The longest quiet time, and the time after its end in which a problem counts as having come back."""
OF_A_KIND_MAX: Final = 5
"""The most open alerts of one kind. One more stands for the rest."""
_PASSING: Final = frozenset({"unavailable", "leader", "unready", "unserved", "drained", "no_slots", "unknown"})
_DOUBLINGS_MAX: Final = 10
_RESOLVED_MAX: Final = 100
_TEXT_MAX: Final = 1_000
_ID: Final = "open"


class Incident(NamedTuple):
    """A problem of which the hooks were told. Times are wall-clock seconds.

    Attributes:
        alert: The alert of its beginning; None once it is resolved.
        gone_s: Since when the problem has been absent; None while it is present.
        returns: How often it has come back soon after its end.
    """

    alert: Alert | None
    gone_s: float | None = None
    returns: int = 0


class Alerts(NamedTuple):
    """The incidents by their problems' keys, and since when problems without an alert yet have been seen."""

    incidents: Mapping[str, Incident] = {}
    unconfirmed: Mapping[str, float] = {}

    @property
    def is_open(self) -> bool:
        """True if an alert has begun and not ended."""
        return any(one.alert for one in self.incidents.values())

    @property
    def is_changing(self) -> bool:
        """True if an alert is about to begin or to end."""
        return bool(self.unconfirmed) or any(one.alert and one.gone_s is not None for one in self.incidents.values())


def advance(before: Alerts, problems: Iterable[Problem], now_s: float) -> tuple[Alerts, list[Alert]]:
    """Return the state after a look that found these problems, and the alerts to send."""
    present = _present(before, problems)
    is_blind = any(alert.kind == "unavailable" for alert in present.values())  # it says nothing of the others
    incidents: dict[str, Incident] = {}
    to_send: list[Alert] = []
    for key, incident in before.incidents.items():
        if incident.alert is None:
            if now_s - (incident.gone_s or 0.0) < FLAPPING_S:
                incidents[key] = incident
            continue
        incidents[key] = _continued(incident, now_s, is_present=key in present or is_blind)
        if incidents[key].alert is None:
            to_send.append(replace(incident.alert, resolved=True))

    unconfirmed: dict[str, float] = {}
    for key, alert in present.items():
        last = incidents.get(key)
        if last is not None and last.alert is not None:
            continue
        seen_s = before.unconfirmed.get(key, now_s)
        if alert.kind in _PASSING and now_s - seen_s < CONFIRM_S:
            unconfirmed[key] = seen_s
        else:
            incidents[key] = Incident(alert, None, 0 if last is None else last.returns + 1)
            to_send.append(alert)

    resolved = sorted((key for key, one in incidents.items() if not one.alert), key=lambda key: incidents[key][1:])
    for key in resolved[:-_RESOLVED_MAX]:
        del incidents[key]
    return Alerts(incidents, unconfirmed), to_send


def _continued(incident: Incident, now_s: float, *, is_present: bool) -> Incident:
    """Return an open incident after a look. It is resolved once its problem has been gone for long enough."""
    if is_present:
        return incident._replace(gone_s=None)
    if incident.gone_s is None:
        return incident._replace(gone_s=now_s)
    quiet_s = min(FLAPPING_S, QUIET_S * 2 ** min(incident.returns, _DOUBLINGS_MAX))
    return Incident(None, now_s, incident.returns) if now_s - incident.gone_s >= quiet_s else incident


def _present(before: Alerts, problems: Iterable[Problem]) -> dict[str, Alert]:
    """Return the alerts that these problems deserve, by keys that stay the same while they last."""
    found = {_key(one): one for one in problems if one.status != "healthy"}
    told = {key: one.alert for key, one in before.incidents.items() if one.alert is not None}
    is_leaderless = any(one.kind == "leader" for one in found.values())
    numbers = Counter(alert.kind for alert in told.values())
    present: dict[str, Alert] = {}
    for key, problem in found.items():
        alert = replace(problem.as_alert(), text=problem.message[:_TEXT_MAX])
        if key in told:
            present[key] = alert
        elif problem.kind == "stalled" and is_leaderless:  # the missing leader is the cause, and has its alert
            continue
        elif numbers[problem.kind] < OF_A_KIND_MAX:
            numbers[problem.kind] += 1
            present[key] = alert
        else:
            text = f"there are more problems like this, which `callboard status` lists: {alert.text}"
            present.setdefault(f"more {problem.kind}", replace(alert, text=text))
    return present


def _key(problem: Problem) -> str:
    """Identify a problem by its node, else its job type, else its queue. Its other fields may change meanwhile."""
    return f"{problem.kind} {problem.about or problem.name or problem.queue}"


class StoredAlerts(NamedTuple):
    """The stored entry.

    Attributes:
        watcher: The boot id of the node that calls the hooks; empty if none has yet.
        is_leased: That node does not lead, and has renewed its claim lately.
    """

    watcher: str = ""
    alerts: Alerts = Alerts()
    is_leased: bool = False
    version: int = ABSENT


_StoredAlert = tuple[Kind, int, int, Status, str, str, str, bool]
_Stored = tuple[str, list[tuple[str, _StoredAlert | None, float | None, int]]]


def read_alerts(store: KvStore) -> StoredAlerts:
    """Read the entry. One that can't be read counts as empty, and is replaced. Raises StoreUnavailable."""
    found = store.read_entries([ByIds(ALERTS, (_ID,))])
    if not found.entries[0]:
        return StoredAlerts()
    (entry,) = found.entries[0]
    try:
        watcher, rows = msgspec.convert(decode_or_none(entry.data), _Stored)
    except msgspec.ValidationError:
        return StoredAlerts(version=entry.version)
    incidents = {key: Incident(alert and Alert(*alert), gone_s, returns) for key, alert, gone_s, returns in rows}
    return StoredAlerts(watcher, Alerts(incidents), entry.position > found.now_ms, entry.version)


def write_alerts(store: KvStore, watcher: str, alerts: Alerts, version: int, lease_s: float) -> bool:
    """Write the entry if it still has this version, and return whether it had. Raises StoreUnavailable."""
    rows = [[key, one.alert and astuple(one.alert), one.gone_s, one.returns] for key, one in alerts.incidents.items()]
    put = Put(ALERTS, _ID, encode([watcher, rows]), position=round(lease_s * 1000), from_now=True)
    return store.apply_changes([Change([put], [Expect(ALERTS, _ID, version)])]).done[0]
