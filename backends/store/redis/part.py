"""The base of the Redis store's parts: calling scripts and translating their refusals."""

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
    WritesLost,
)

from .client import Refused, is_full, pack
from .scripts import script

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Epoch

    from .client import RedisClient, ReplicaWait
    from .options import RedisStoreOptions
    from .replicas import Replicas
    from .scripts import Script
    from .server_check import ServerCheck

ROOM_BYTES: Final = 8 << 20
"""The least that a push frees when the server's memory is full, so that the next pushes need not."""
_SCAN_MAX: Final = 2_000
SCHEMA: Final = 4
"""The key layout's version, which must match exactly. Purely additive changes keep the number."""
UNDER_WAY: Final = 1004
"""The layout version stored while `callboard migrate` runs."""
HALF_COPIED: Final = 2004
"""The layout version stored until `callboard copy` has verified its target."""
NEVER_RELEASED: Final = {2: 2, 1002: 2, 3: 3, 1003: 3}
"""The SCHEMA and UNDER_WAY values of unreleased builds, mapped to their layouts. These can't be migrated."""


class Refusal(Exception):
    """Raised when a Lua script refuses an operation for a reason that its caller handles."""

    def __init__(self, why: str, details: Sequence[Any]) -> None:
        super().__init__(why)
        self.why = why
        self.details = details


class Part:
    """The shared state and script calls of the Redis store's parts."""

    _client: RedisClient
    _beats: RedisClient
    _options: RedisStoreOptions
    _key: bytes
    _store_id: bytes
    _seen: int
    _loss = ""
    """The error's text once a node's store has lost writes. Later writes of others would hide that from the scripts."""
    _check: ServerCheck
    _replicas: Replicas | None
    """None for the cluster's entries, which wait for no replica."""

    def _open(self) -> bytes:
        """Return the id of the server's current store, and track that store's write count from now on."""
        raise NotImplementedError

    def _evict(self) -> bool:
        """Prune some finished jobs early. Return False if there are none."""
        raise NotImplementedError

    def check_pushes(self) -> None:
        """Raise StoreError if the server would lose jobs. A node asks before it pushes for a program."""
        if self._options.on_loss != "nothing":
            self._check.require_safe()

    def _admit_push(self) -> None:
        if self._options.on_loss == "pushes":
            self._check.require_safe()

    def _replica_wait(self, size_bytes: int) -> ReplicaWait | None:
        return None if self._replicas is None else self._replicas.wait_for(size_bytes)

    def _call(
        self, name: str, *arguments: object, client: RedisClient | None = None, answer_s: float | None = None
    ) -> Any:
        """Run a script and return its reply, with strings as bytes.

        Raises:
            StoreUnavailable: The server can't be reached, or does not reply in time.
            StoreReset: The store was replaced, or has lost writes.
            StoreError: The script failed because another program wrote its keys.
        """
        return self._run(name, pack_arguments(*arguments), client=client, answer_s=answer_s)

    def _run(
        self,
        name: str,
        *packed: bytes,
        client: RedisClient | None = None,
        meanwhile: Callable[[], None] | None = None,
        whole: bool = False,
        answer_s: float | None = None,
        replicated: bool = False,
    ) -> Any:
        """Run a script like `_call`, with encoded arguments and any large bodies. See `run_script` for the options.

        With `replicated`, wait until the server's replicas have its writes.
        """
        if self._loss:
            raise WritesLost(self._loss)
        wait = self._replica_wait(sum(map(len, packed))) if replicated else None
        clock = self._options.clock_ms
        head = pack_arguments(
            self._store_id, 0 if clock is None else clock(), self._seen, round(self._options.aging_s * 1000)
        )
        while True:
            try:
                answer = run_script(
                    client or self._client,
                    script(name),
                    self._key,
                    head,
                    *packed,
                    meanwhile=meanwhile,
                    whole=whole,
                    answer_s=answer_s,
                    wait=wait,
                )
                break
            except StoreUnavailable as error:
                need_bytes = max(ROOM_BYTES, 2 * sum(map(len, packed)))
                if not is_full(error) or not (self.make_room(need_bytes) or self._evict()):
                    raise
        self._seen = max(self._seen, answer[1])
        if answer[0] == 0:
            return answer[2:]
        refusal = self._refusal(answer[0], answer[2:])
        if self._options.goes_on and isinstance(refusal, StoreReset):
            self._store_id = self._open()
        elif answer[0] == b"rewound":
            self._loss = str(refusal)
            raise WritesLost(self._loss)
        raise refusal

    def make_room(self, need_bytes: int) -> int:
        """Drop finished jobs' arguments, oldest first, until `need_bytes` are freed. Return the bytes freed."""
        freed, more = 0, True
        while more and freed < need_bytes:
            gone, more = self._call("trim_arguments", need_bytes - freed, _SCAN_MAX)
            freed += gone
        return freed

    def _refusal(self, why: object, details: Sequence[Any]) -> Exception:  # noqa: PLR0911 - one for each refusal
        shown = self._client.address.shown
        remedy = "what comes next goes to it as it is now" if self._options.goes_on else "start the node again"
        match why:
            case b"reset":
                return StoreReset(
                    f"job store {shown}: it was emptied, or is another than the one that was opened; {remedy}"
                )
            case b"rewound":
                return StoreReset(
                    f"job store {shown}: it has lost writes that it had acknowledged: it was at "
                    f"{details[0]:,} and is at {details[1]:,} (restored, or a replica took over); look "
                    f"at its jobs; {remedy}"
                )
            case b"spoiled":
                return refusals.spoiled("writes {}, epoch {}, last assignment {}".format(*map(_text, details)))
            case b"stale epoch":
                return refusals.stale_epoch(details[0], _text(details[1]))
            case b"session":
                return refusals.session_ended(details[0])
            case b"full":
                return QueueFull(
                    f"queue {_text(details[0])} holds {details[1]:,} of at most {details[2]:,} jobs, and "
                    f"{details[3]:,} more don't fit; push again later, or raise its bound"
                    f"{refusals.steps_hint(has_steps=bool(details[4]))}"
                )
            case bytes():
                return Refusal(why.decode("ascii", "replace"), details)
            case _:
                return StoreError(f"job store {shown}: a script returned an unexpected reply")

    @staticmethod
    def _fence(epoch: Epoch) -> tuple[int, str]:
        return epoch.number, epoch.owner


def check_schema(name: str, schema: int) -> None:
    """Raise a store error unless this version can work on a store with this layout version."""
    if schema == HALF_COPIED:
        raise refusals.HalfCopied.at(name)
    if schema in NEVER_RELEASED:
        raise refusals.never_released(name, NEVER_RELEASED[schema])
    if schema < SCHEMA or schema == UNDER_WAY:
        raise refusals.too_old(name, begun=schema == UNDER_WAY)
    if schema > SCHEMA:
        raise refusals.too_new(name, schema, SCHEMA)


def pack_arguments(*arguments: object) -> bytes:
    """Encode a script's arguments."""
    return bytes(msgpack.Packer(use_bin_type=False, **SMALL).pack(arguments))


def run_script(
    client: RedisClient,
    lua_script: Script,
    key: bytes,
    *arguments: bytes,
    meanwhile: Callable[[], None] | None = None,
    whole: bool = False,
    answer_s: float | None = None,
    wait: ReplicaWait | None = None,
) -> Any:
    """Run a script, loading it if needed. Return its decoded reply, followed by any large bodies.

    Args:
        client: The server's client.
        lua_script: The script.
        key: The store's key.
        arguments: The encoded arguments.
        meanwhile: See `RedisClient.call`.
        whole: Send the script's text, so that the server never needs a second request.
        answer_s: A reply timeout that overrides the client's.
        wait: See `RedisClient.call`.

    Raises:
        StoreUnavailable: The server can't be reached, or does not reply in time.
        StoreError: The script failed.
    """
    how = (b"EVAL", lua_script.text.encode()) if whole else (b"EVALSHA", lua_script.sha.encode())
    answer = call_script(client, lua_script, pack(*how, *keys_of(key), *arguments), meanwhile, answer_s, wait)
    parts: list[Any] = answer if isinstance(answer, list) and answer else [answer]
    try:
        found = msgpack.unpackb(parts[0], raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException, msgpack.StackError) as error:
        raise no_answer(client, lua_script, error) from error
    if not isinstance(found, list) or len(found) < 2 or not isinstance(found[1], int):  # noqa: PLR2004 - see base.lua
        raise no_answer(client, lua_script)
    return found + parts[1:]


def keys_of(key: bytes) -> tuple[bytes, ...]:
    """Return a script's key count and keys.

    The second key never exists. It makes Redis Cluster refuse the script while it moves our keys one by one.
    """
    return b"2", key, key[: key.rindex(b":")] + b":none"


def call_script(
    client: RedisClient,
    lua_script: Script,
    packed: bytes,
    meanwhile: Callable[[], None] | None = None,
    answer_s: float | None = None,
    wait: ReplicaWait | None = None,
) -> Any:
    """Send an encoded script call, loading the script if needed, and return the raw reply.

    Raises the same as `run_script`.
    """
    try:
        try:
            return client.call(packed, answer_s=answer_s, meanwhile=meanwhile, wait=wait)
        except Refused as error:
            if error.code != "NOSCRIPT":
                raise
            # EVAL loads and runs in one step. After SCRIPT LOAD, a restart could lose the script again.
            return client.call(_with_text(packed, lua_script), answer_s=answer_s, wait=wait)
    except Refused as error:
        raise StoreError(
            f"job store {client.address.shown}: {lua_script.name}: {str(error)[:300]}; another "
            "program may have written under the store's keys",
            cause=error,
        ) from error


def _with_text(packed: bytes, lua_script: Script) -> bytes:
    """Turn an encoded EVALSHA into an EVAL."""
    header = b"*2\r\n"
    by_sha = pack(b"EVALSHA", lua_script.sha.encode()).removeprefix(header)
    by_text = pack(b"EVAL", lua_script.text.encode()).removeprefix(header)
    return packed.replace(by_sha, by_text, 1)


def no_answer(client: RedisClient, lua_script: Script, cause: Exception | None = None) -> StoreError:
    """Return the error for a script's malformed reply."""
    return StoreError(
        f"job store {client.address.shown}: {lua_script.name}: unexpected reply from the script", cause=cause
    )


def _text(value: object) -> str:
    return value.decode("utf-8", "replace")[:255] if isinstance(value, bytes) else str(value)[:255]
