"""What the parts of a Redis store share: calling a script, and what its refusals mean."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.backends.store import refusals
from callboard.core.codec import SMALL
from callboard.core.errors import (
    QueueFull,
    StoreError,
    StoreReset,
    StoreUnavailable,
)

from .client import Refused, is_full, pack
from .scripts import script

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Epoch

    from .client import RedisClient
    from .options import RedisStoreOptions
    from .scripts import Script

ROOM_BYTES: Final = 8 << 20
"""What is freed at once, at least, where a push finds the server's memory full: the next ones need not ask again."""
_LOOK_AT: Final = 2_000
SCHEMA: Final = 4
"""The layout of the keys. A version that only adds leaves it as it is: no other number may work on a store."""
UNDER_WAY: Final = 1004
"""Stands for it while `callboard migrate` carries a store over."""
NEVER_RELEASED: Final = {2: 2, 1002: 2, 3: 3, 1003: 3}
"""The same two of builds between releases, with the layout that each means: nothing carries their stores over."""


class Refusal(Exception):
    """Raised when a script refused for a reason that its caller knows."""

    def __init__(self, why: str, details: Sequence[Any]) -> None:
        """Keep both."""
        super().__init__(why)
        self.why = why
        self.details = details


class Part:
    """What the parts of a Redis store share."""

    _client: RedisClient
    _beats: RedisClient
    _options: RedisStoreOptions
    _key: bytes
    _store_id: bytes
    _seen: int

    def _open(self) -> bytes:
        """The id of the store that the server has now; from now on that one's writes are counted."""
        raise NotImplementedError

    def _call(self, name: str, *arguments: object, client: RedisClient | None = None) -> Any:
        """Run an act; its answer, strings as bytes.

        Raises:
            StoreUnavailable: Raised when the server can't be reached, or does not answer in time.
            StoreReset: Raised when the store is another, or has lost writes.
            StoreError: Raised when a script fails: its keys were written by something else.
        """
        return self._run(name, pack_arguments(*arguments), client=client)

    def _run(self, name: str, *packed: bytes, client: RedisClient | None = None,
             meanwhile: Callable[[], None] | None = None, whole: bool = False) -> Any:
        """As `_call`, of packed arguments and what travels beside them; the others as for `run_script`."""
        clock = self._options.clock_ms
        head = pack_arguments(self._store_id, 0 if clock is None else clock(), self._seen,
                              round(self._options.aging_s * 1000))
        while True:
            try:
                answer = run_script(client or self._client, script(name), self._key, head, *packed,
                                    meanwhile=meanwhile, whole=whole)
                break
            except StoreUnavailable as error:
                if not is_full(error) or not self.make_room(max(ROOM_BYTES, 2 * sum(map(len, packed)))):
                    raise
        self._seen = max(self._seen, answer[1])
        if answer[0] == 0:
            return answer[2:]
        refusal = self._refusal(answer[0], answer[2:])
        if self._options.goes_on and isinstance(refusal, StoreReset):
            self._store_id = self._open()
        raise refusal

    def make_room(self, need_bytes: int) -> int:
        """Take their arguments from jobs that are over, the oldest first, until so much is free; how much that was."""
        freed, more = 0, True
        while more and freed < need_bytes:
            gone, more = self._call("spare", need_bytes - freed, _LOOK_AT)
            freed += gone
        return freed

    def _refusal(self, why: object, details: Sequence[Any]) -> Exception:  # noqa: PLR0911 - one for each refusal
        shown = self._client.address.shown
        remedy = "what comes next goes to it as it is now" if self._options.goes_on else "start the node again"
        match why:
            case b"reset":
                return StoreReset(f"job store {shown}: it was emptied, or is another than the one that was opened; "
                                  f"{remedy}")
            case b"rewound":
                return StoreReset(f"job store {shown}: it has lost writes that it had acknowledged: it was at "
                                  f"{details[0]:,} and is at {details[1]:,} (restored, or a replica took over); look "
                                  f"at its jobs; {remedy}")
            case b"spoiled":
                return refusals.spoiled("writes {}, epoch {}, last hand {}".format(*map(_text, details)))
            case b"stale epoch":
                return refusals.stale_epoch(details[0], _text(details[1]))
            case b"session":
                return refusals.session_ended(details[0])
            case b"full":
                return QueueFull(f"queue {_text(details[0])} holds {details[1]:,} of at most {details[2]:,} jobs, and "
                                 f"{details[3]:,} more don't fit; push again later, or raise its bound")
            case bytes():
                return Refusal(why.decode("ascii", "replace"), details)
            case _:
                return StoreError(f"job store {shown}: a script answered with what no script of ours says")

    @staticmethod
    def _fence(epoch: Epoch) -> tuple[int, str]:
        return epoch.number, epoch.owner


def pack_arguments(*arguments: object) -> bytes:
    """What a script unpacks."""
    return bytes(msgpack.Packer(use_bin_type=False, **SMALL).pack(arguments))


def run_script(client: RedisClient, act: Script, key: bytes, *arguments: bytes,
               meanwhile: Callable[[], None] | None = None, whole: bool = False) -> Any:
    """Run a script, load it first where the server does not know it (any more). Its answer, and what came beside it.

    Args:
        client: to the server.
        act: the script.
        key: the store's.
        arguments: as the script unpacks them.
        meanwhile: as for `RedisClient.call`.
        whole: send its text: once that is on its way, the server needs no more from us.

    Raises:
        StoreUnavailable: Raised when the server can't be reached, or does not answer in time.
        StoreError: Raised when the script fails.
    """
    how = (b"EVAL", act.text.encode()) if whole else (b"EVALSHA", act.sha.encode())
    answer = call_script(client, act, pack(*how, *keys_of(key), *arguments), meanwhile)
    parts: list[Any] = answer if isinstance(answer, list) and answer else [answer]
    try:
        found = msgpack.unpackb(parts[0], raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException, msgpack.StackError) as error:
        raise no_answer(client, act, error) from error
    if not isinstance(found, list) or len(found) < 2 or not isinstance(found[1], int):  # noqa: PLR2004 - see base.lua
        raise no_answer(client, act)
    return found + parts[1:]


def keys_of(key: bytes) -> tuple[bytes, ...]:
    """How a script is told the store's key, and their number.

    With it goes a key that never exists: while a cluster moves ours, one by one, it refuses commands that name it, too.
    """
    return b"2", key, key[: key.rindex(b":")] + b":none"


def call_script(client: RedisClient, act: Script, packed: bytes, meanwhile: Callable[[], None] | None = None) -> Any:
    """Send the command that runs a script, and load that first where the server does not know it; its answer as it is.

    Raises as `run_script`.
    """
    try:
        try:
            return client.call(packed, meanwhile=meanwhile)
        except Refused as error:
            if error.code != "NOSCRIPT":
                raise
            client.call(pack(b"SCRIPT", b"LOAD", act.text.encode()))
            return client.call(packed)
    except Refused as error:
        raise StoreError(f"job store {client.address.shown}: {act.name}: {str(error)[:300]}; another program may have "
                         "written under the store's keys", cause=error) from error


def no_answer(client: RedisClient, act: Script, cause: Exception | None = None) -> StoreError:
    """A script has answered with what none of ours says."""
    return StoreError(f"job store {client.address.shown}: {act.name}: not an answer of ours", cause=cause)


def _text(value: object) -> str:
    return value.decode("utf-8", "replace")[:255] if isinstance(value, bytes) else str(value)[:255]
