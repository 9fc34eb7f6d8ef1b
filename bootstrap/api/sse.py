"""A job's stream as server-sent events."""

from __future__ import annotations

import asyncio
import time
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from starlette.requests import ClientDisconnect
from starlette.responses import Response

from callboard.api.bodies import FieldError, to_json
from callboard.api.handlers import current_state
from callboard.api.problems import LOG, invalid, refusal_of
from callboard.api.service import next_tick
from callboard.core.errors import InvalidArgument, StreamReset

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send

    from callboard.api.bodies import Wait
    from callboard.api.problems import Refusal
    from callboard.api.service import ApiCall

EVENT_STREAM: Final = "text/event-stream"
KEEPALIVE_S: Final = 15.0
SEND_TIMEOUT_S: Final = 30.0
_START: Final = "start"
_END: Final = "end"
_RETRY: Final = b"retry: 1000\n"


def _event(name: str, data: object, event_id: str = "") -> bytes:
    head = (f"id: {event_id}\n" if event_id else "") + (f"event: {name}\n" if name else "")
    return b"%sdata: %s\n\n" % (head.encode(), to_json(data))


def retry_later(refusal: Refusal) -> Response:
    """Return a temporary refusal as a stream of one event: after any other status, an EventSource never reconnects."""
    return Response(_RETRY + _event("problem", refusal.problem), media_type=EVENT_STREAM)


async def stream(call: ApiCall) -> ASGIApp:
    """Follow the job's stream."""
    await current_state(call)
    header = call.request.headers.get("last-event-id")
    after = header or call.request.query_params.get("after") or _START
    if after == _END:
        return Response(status_code=204)
    try:
        return _EventStream(call, after)
    except InvalidArgument as error:
        raise invalid(FieldError("Last-Event-ID" if header else "after", "give the id of an event")) from error


class _EventStream:
    """The response. It raises Refusal only before its first byte."""

    def __init__(self, call: ApiCall, after: str) -> None:
        self._call, self._after = call, after
        self._pieces = call.service.client.queue.astream(call.job_id, None if after == _START else after)
        self._sent_s = time.monotonic()

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        call, streamed = self._call, self._call.service.streamed
        with call.service.quotas.stream(call.grant):
            streamed[call.job_id] += 1
            try:
                await send(
                    {
                        "type": "http.response.start",
                        "status": 200,
                        "headers": [(b"content-type", EVENT_STREAM.encode()), (b"x-accel-buffering", b"no")],
                    }
                )
                # With an id from the start, every reconnect has a Last-Event-ID.
                await self._write(send, _RETRY + (b"id: start\n\n" if self._after == _START else b"\n"))
                await self._write(send, await self._follow(send), more=False)
            finally:
                streamed[call.job_id] -= 1
                if not streamed[call.job_id]:
                    del streamed[call.job_id]

    async def _follow(self, send: Send) -> bytes:
        """Send all events but the last one, and return that."""
        try:
            await self._call.hold(self._send_pieces(send), self._send_waits(send))
            return _event("end", await current_state(self._call), _END)
        except ClientDisconnect:
            raise
        except Exception as error:  # noqa: BLE001 - the status is sent, so the error becomes an event
            return _event("problem", refusal_of(error).problem)

    async def _send_pieces(self, send: Send) -> None:
        while True:
            is_checked = False
            with suppress(StreamReset):
                async with aclosing(self._pieces):
                    async for piece in self._pieces:
                        if not is_checked:  # before the first piece, no reset shows that the id was reused
                            await current_state(self._call)
                            is_checked = True
                        data = {"step": piece.step} if piece.rollback else {"step": piece.step, "value": piece.value}
                        await self._write(send, _event("rollback" if piece.rollback else "", data, piece.id))
                return
            await self._write(send, _event("reset", {}, _START))
            await current_state(self._call)  # the id may be another job's by now
            self._pieces = self._call.service.client.queue.astream(self._call.job_id)

    async def _send_waits(self, send: Send) -> None:
        before: list[Wait] = []
        while True:
            await next_tick()
            waits = (await self._call.service.waits.get()).get(self._call.job_id, [])
            if new := b"".join(_event("waiting", one) for one in waits if one not in before):
                await current_state(self._call)  # the id may be another job's by now
                await self._write(send, new)
            elif time.monotonic() - self._sent_s >= KEEPALIVE_S:
                await self._write(send, b": keep-alive\n\n")
            before = waits

    async def _write(self, send: Send, data: bytes, *, more: bool = True) -> None:
        self._sent_s = time.monotonic()
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await send({"type": "http.response.body", "body": data, "more_body": more})
        except OSError as error:
            if isinstance(error, TimeoutError):
                LOG.warning(
                    "closed a stream of job %s: %s read nothing for %g s",
                    self._call.job_id,
                    self._call.grant.by,
                    SEND_TIMEOUT_S,
                )
            raise ClientDisconnect from error
        await asyncio.sleep(0)  # a long backlog must not starve other requests, nor hide that the client has left
