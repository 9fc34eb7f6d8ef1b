"""A push, post or send between the steps of a durable function is made once: a replay gets what the first returned."""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.errors import Conflict, Duplicate
from callboard.core.job import job_here

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

    from callboard.backends.durable.pushes_between_steps import PushesBetweenSteps
    from callboard.core.context import JobContext
    from callboard.pushes.deferred import Transaction

_DIGEST_BYTES: Final = 8


def _pushes_here() -> PushesBetweenSteps | None:
    if (caller := job_here()) is None or caller.steps_of is None:
        return None
    return _load_engine()(caller)


@cache
def _load_engine() -> Callable[[JobContext], PushesBetweenSteps]:
    """Import what only jobs need. An import statement in each push would take longer than its digest."""
    from callboard.backends.durable.job_steps import pushes_of_run  # noqa: PLC0415 - see above

    return pushes_of_run


@cache
def _load_hash(*, is_failed_hook: bool) -> Callable[[bytes], Any]:
    from hashlib import blake2s  # noqa: PLC0415 - keeps a producer's import fast

    return partial(blake2s, digest_size=_DIGEST_BYTES, person=b"failed" if is_failed_hook else b"")


def record_repeatable(name: str) -> None:
    """Tell the calling job, if there is one, that it has pushed this job without an id or a unique key."""
    if (pushes := _pushes_here()) is not None:
        pushes.note_keyless(name)


def between_steps() -> Once | None:
    """Return the means to make a write once, or None unless the caller is a job outside its steps."""
    pushes = _pushes_here()
    return Once(pushes) if pushes is not None and pushes.takes_call else None


class Renamed:
    """The name of a job with aliases, within `what`. An earlier run may have pushed it under any of them."""

    def __init__(self, name: str, aliases: Sequence[str]) -> None:
        self.names = name, *aliases


class _StandIns:
    """A packer's hook for values that are not plain data.

    Attributes:
        aliases: Those of the renamed jobs that it has met.
        former: The alias to give in place of its job's name.
    """

    def __init__(self) -> None:
        self.aliases: set[str] = set()
        self.former = ""

    def __call__(self, value: Any) -> object:
        if not isinstance(value, Renamed):
            return _plain(value)
        self.aliases.update(value.names[1:])
        return self.former if self.former in value.names else value.names[0]


class Once:
    """One call of a job that pushes, posts or sends.

    Each method takes `what`, the data by which a replay knows the same write, and must not have times or random ids.
    """

    def __init__(self, pushes: PushesBetweenSteps) -> None:
        self._pushes, self._place = pushes, pushes.place
        self._hash = _load_hash(is_failed_hook=pushes.is_failed_hook)
        self._stand_ins = _StandIns()
        self._pack = _load_packer()(default=self._stand_ins).pack

    def read(self) -> None:
        """Load the records of earlier runs now. The other methods do so otherwise. Raises store errors."""
        self._pushes.read()

    def _earlier(self, what: object) -> tuple[bytes, tuple[Any] | None]:
        """Return a write's digest, and use up the record of an earlier run that has made it, if there is one."""
        stand_ins = self._stand_ins
        earlier = self._pushes.earlier(self._place, digest := self._digest(what))
        if stand_ins.aliases:
            for alias in sorted(stand_ins.aliases):
                stand_ins.former = alias
                earlier = earlier or self._pushes.earlier(self._place, self._digest(what))
            stand_ins.aliases, stand_ins.former = set(), ""
        return digest, earlier

    def _digest(self, what: object) -> bytes:
        try:
            return cast("bytes", self._hash(self._pack(what)).digest())
        except ValueError, RecursionError:  # it is nested too deeply, which the write reports in its own words
            return b""

    def _record(
        self, digests: Sequence[bytes], returned: Sequence[object], keyless: set[str], transaction: Transaction | None
    ) -> None:
        if transaction is None:
            self._pushes.record(self._place, digests, returned, keyless)
        else:
            transaction.after_commit(partial(self._pushes.record, self._place, digests, returned, keyless))

    def write[T](self, what: object, write: Callable[[], T], transaction: Transaction | None = None) -> T:
        """Make a write that returns plain data, unless an earlier run has. It counts once `transaction` commits."""
        self._pushes.read()
        digest, earlier = self._earlier(what)
        if earlier:
            return cast("T", _replayed(earlier[0]))
        with self._pushes.recording() as keyless:
            try:
                returned = write()
            except Conflict as error:  # a job that catches it must get it in its replays too
                self._record([digest], [_as_record(error)], keyless, transaction)
                raise
        self._record([digest], [returned], keyless, transaction)
        return returned

    async def awrite[T](self, what: object, write: Callable[[], Awaitable[T]]) -> T:
        """Do as `write` without blocking the event loop."""
        if not self._pushes.is_read:
            from asyncio import to_thread  # noqa: PLC0415 - keeps a producer's import fast

            await to_thread(self._pushes.read)
        digest, earlier = self._earlier(what)
        if earlier:
            return cast("T", _replayed(earlier[0]))
        with self._pushes.recording() as keyless:
            try:
                returned = await write()
            except Conflict as error:  # as in `write`
                self._record([digest], [_as_record(error)], keyless, None)
                raise
        self._record([digest], [returned], keyless, None)
        return returned

    def write_each[T](
        self,
        items: Iterable[T],
        what: Callable[[T], object],
        write: Callable[[Iterator[T], list[str]], object],
        transaction: Transaction | None = None,
    ) -> list[str]:
        """Push the items that no earlier run has pushed, and return the ids of all, in order.

        Args:
            items: They are read only as fast as `write` takes them.
            what: Returns that of an item.
            write: Pushes items, and adds the id of each to the list once it is written.
            transaction: As for `write`.
        """
        pushes = self._pushes
        pushes.read()
        room, digests, written = pushes.room, list[bytes](), list[str]()
        known: dict[int, Any] = {}
        conflict: list[object] = []  # it is recorded in place of the first id

        def new_items() -> Iterator[T]:
            for position, item in enumerate(items):
                if len(digests) < room:
                    digest, earlier = self._earlier(what(item))
                    if earlier:
                        known[position] = earlier[0]
                        continue
                    digests.append(digest)
                yield item

        with pushes.recording() as keyless:
            try:
                write(new_items(), written)
            except Conflict as error:
                conflict.append(_as_record(error))
                raise
            finally:  # the jobs before an error stay
                self._record(digests, (*conflict, *written[len(conflict) :]), keyless, transaction)
        if not known:
            return written
        new = iter(written)
        return [_replayed(known[at]) if at in known else next(new) for at in range(len(known) + len(written))]


def _as_record(error: Conflict) -> object:
    return {"conflict": error.message, "job": error.job, "is_duplicate": isinstance(error, Duplicate)}


def _replayed(record: object) -> Any:
    """Return what an earlier run's write has returned, or raise its Conflict."""
    match record:
        case {"conflict": str(message), "job": str() | None as job, "is_duplicate": bool(is_duplicate)}:
            raise (Duplicate if is_duplicate else Conflict)(message, job)
        case _:
            return record


@cache
def _load_packer() -> Callable[..., Any]:
    """Return the factory of packers that give equal values equal bytes, in any process."""
    import msgpack  # noqa: PLC0415 - keeps a producer's import fast

    from callboard.core.codec import SMALL  # noqa: PLC0415 - likewise

    return partial(msgpack.Packer, default=_plain, unicode_errors="surrogatepass", **SMALL)


def _plain(value: Any) -> object:
    """Return a stand-in for a value that is not plain data."""
    from callboard.core.definitions.custom_types import converter_for  # noqa: PLC0415 - only needed for such values
    from callboard.core.durable.step_arguments import record_fields  # noqa: PLC0415 - likewise

    kind: Any = value.__class__
    if isinstance(value, set | frozenset):  # their order differs between processes
        return sorted(map(_load_packer()().pack, cast("set[object]", value)))
    if (converter := converter_for(kind)) is not None:
        return [kind.__name__, converter.encode(value)]
    if hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_fields__"):
        return [kind.__name__, record_fields(value)]
    return [hex(value) if kind is int else repr(value)]
