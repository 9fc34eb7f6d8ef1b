"""The stored retention settings, one `retention` entry per rule, and the clean-up that follows pruning."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.execution.run_entries import TOPIC
from callboard.core.kv.kinds import PLAN, SAGA
from callboard.core.kv.values import ByIds, Change, Drop, InList, Put
from callboard.core.storage.ids import flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.retention import KEEP_ALL, RULES_MAX, RetentionRule, RetentionSettings, check_rule

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch
    from callboard.core.storage.prune_scan import Ended

RETENTION: Final = "retention"
LEADER_LIST: Final = "leader"
"""The list of this kind in which the leader records its progress."""
ASK_RULES: Final = InList(RETENTION, limit=2 * RULES_MAX)
_QUEUE: Final = "queue:"
_KEY: Final = "key:"


def read_settings(store: KvStore) -> RetentionSettings:
    """Read all rules."""
    return settings_in(store.read_entries([ASK_RULES]).entries[0])


def settings_in(entries: Sequence[KvEntry]) -> RetentionSettings:
    """Decode the answer to ASK_RULES. An unreadable rule retains everything, since it may have been a long one."""
    rules = {entry.id: _rule_in(entry) for entry in entries}
    queues, keys = (
        {name.removeprefix(prefix): rule or KEEP_ALL for name, rule in rules.items() if name.startswith(prefix)}
        for prefix in (_QUEUE, _KEY)
    )
    return RetentionSettings(queues, keys, sum(rule is None for rule in rules.values()))


def _rule_in(entry: KvEntry) -> RetentionRule | None:
    try:
        rule = RetentionRule._make(decode(entry.data)[: len(RetentionRule._fields)])
        check_rule(rule)
    except CodecError, InvalidArgument, TypeError, KeyError:
        return None
    return rule


def set_rule(store: KvStore, queue: str | None, key: str | None, rule: RetentionRule) -> None:
    """Replace the rule of a queue, a key or the store. An empty one is removed. Raises InvalidArgument."""
    name = _KEY + key if key else _QUEUE + (queue or "")
    write = Drop(RETENTION, name) if rule == RetentionRule() else Put(RETENTION, name, encode(list(rule)))
    if (
        isinstance(write, Put)
        and len({name, *(one.id for one in store.read_entries([ASK_RULES]).entries[0])}) > RULES_MAX
    ):
        raise InvalidArgument(f"a store has at most {RULES_MAX} retention rules: reset one that is no longer needed")
    store.apply_changes([Change([write])], durable=True)


def check_pruned(
    store: KvStore, finished: Sequence[Ended], failed: Sequence[Ended] = (), epoch: Epoch | None = None
) -> None:
    """Have the leader check the plans and sagas of pruned jobs now, as pruning is not in the change feed."""
    for ids in in_parts([*(row.id for row in finished if row.is_workflow), *(row.id for row in failed)]):
        asks = ByIds(PLAN, sorted(set(map(flow_of, ids)))), ByIds(SAGA, ids)
        if due := [
            Put(ask.kind, entry.id, None, entry.list_name, 0)
            for ask, entries in zip(asks, store.read_entries(asks).entries, strict=True)
            for entry in entries
        ]:
            store.apply_changes([Change(due, notify=[TOPIC])], epoch)
