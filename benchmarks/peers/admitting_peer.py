"""The bare limit of keys and tenants: their real jobs, which the leader admits by bare statements.

A round empties the change feed, and moves as many jobs to the ready list as the keys or a round allow. It reads no
job, decides nothing, records no admission, and is neither fenced nor fair. All else is a real node.
"""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Any

from callboard_peer import URL, enter, leave, push, push_key, push_plain, push_tenant, setup
from callboard_peer import WORKER as _WORKER

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["enter", "leave", "push", "push_key", "push_plain", "push_tenant", "setup"]
WORKER = ["-c", "import admitting_peer; admitting_peer.serve()", *_WORKER[2:]]
_SQL_MOVE = """\
UPDATE callboard_waits SET line = 'default' WHERE pack <= {last} AND line <> 'default'
"""
_SQL_LAST = """\
SELECT count(*), max(pack) FROM (SELECT pack FROM callboard_waits WHERE line <> 'default' ORDER BY pack LIMIT {jobs}) t
"""
_REDIS_ENDS = """\
local ends, feed = 0, redis.call('ZRANGE', ARGV[1] .. 'told', 0, -1)
for _, one in ipairs(feed) do
  if not string.find(one, '/wait', 1, true) then ends = ends + 1 end
end
redis.call('DEL', ARGV[1] .. 'told')
return {ends, #feed}
"""
_REDIS_MOVE = """\
local P, room, runs, ready, moved, here = ARGV[1], tonumber(ARGV[2]), {}, {}, {}, cmsgpack.pack({'default'})
local lines = redis.call('ZRANGE', P .. 'waits', 0, -1)
for i, line in ipairs(lines) do
  if #runs >= room then break end
  local share = math.ceil((room - #runs) / (#lines - i + 1))
  local some = redis.call('ZRANGE', P .. 'waits:' .. line, 0, share - 1)
  if some[1] then redis.call('ZREM', P .. 'waits:' .. line, unpack(some)) end
  if #some < share then redis.call('ZREM', P .. 'waits', line) end
  for _, run in ipairs(some) do
    local n = #runs + 1
    runs[n], ready[2 * n - 1], ready[2 * n] = run, '0', run
    moved[2 * n - 1], moved[2 * n] = string.sub(run, 1, 18), here
  end
end
if runs[1] then
  redis.call('ZREM', P .. 'asks:default', unpack(runs))
  redis.call('ZADD', P .. 'waits:default', unpack(ready))
  redis.call('HSET', P .. 'moved', unpack(moved))
end
return #runs
"""


def _sql_round(store: Any, room_after: Callable[[int, int], int]) -> int:
    from callboard.core.records import JobState  # noqa: PLC0415 - the agent needs none of this

    with store._write_tx() as tx:  # noqa: SLF001 - a connection of its own would sleep on SQLite's lock
        run = tx._connection.run  # noqa: SLF001 - as above
        states = run("DELETE FROM callboard_news RETURNING state", ()).fetchall()
        room = room_after(states.count((JobState.COMPLETED,)), len(states))
        jobs, last = run(_SQL_LAST.format(jobs=room), ()).fetchone()
        if jobs:
            run(_SQL_MOVE.format(last=last), ())
            tx.moved("default", JobState.WAITING, JobState.READY, jobs)
        return int(jobs)


@cache
def _redis_scripts() -> list[Any]:
    import redis  # noqa: PLC0415 - only who uses this server needs its driver

    return list(map(redis.Redis.from_url(URL, protocol=2).register_script, (_REDIS_ENDS, _REDIS_MOVE)))


def _redis_round(store: Any, room_after: Callable[[int, int], int]) -> int:
    (ends, move), prefix = _redis_scripts(), store._key.removesuffix(b"store")  # noqa: SLF001 - no API names its keys
    return int(move(args=[prefix, room_after(*ends(args=[prefix]))]))


def serve() -> None:
    """Be a node whose leader admits by bare statements."""
    from callboard.actors.leader.rounds import Rounds  # noqa: PLC0415 - the agent needs none of this
    from callboard.actors.leader.workflows import POLL_S  # noqa: PLC0415 - as above
    from callboard.cli.main import main  # noqa: PLC0415 - as above
    from callboard.core.limits.free_slots import FREE_MAX  # noqa: PLC0415 - as above
    from callboard.core.storage.key_lists import KEY  # noqa: PLC0415 - as above

    unfinished, keys, admit = 0, 0, _redis_round if URL.startswith("redis") else _sql_round

    def room_after(store: Any, ends: int, records: int) -> int:
        nonlocal unfinished, keys
        if records > ends:  # a new backlog
            keys = len(store.read_wait_lists([], lengths_of=KEY).lengths)
        unfinished -= ends
        return max(0, (keys or FREE_MAX) - unfinished)

    def advance(rounds: Any, *_: object) -> float:
        nonlocal unfinished
        store = rounds.parts.store
        if jobs := admit(store, partial(room_after, store)):
            getattr(store, "_notify_after_commit", store.notify)("leader")
        unfinished += jobs
        return POLL_S

    Rounds.process_feed = advance
    main()
