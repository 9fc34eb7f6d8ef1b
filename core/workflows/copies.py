"""Copying of a workflow under a new id, for schedules that push it at each tick."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import msgpack

from callboard.core.codec import decode, encode
from callboard.core.definitions.inputs import INPUTS, inputs_of, pack_inputs
from callboard.core.errors import CodecError
from callboard.core.storage.ids import is_member, within

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import NewJob


def with_id(jobs: Iterable[NewJob], flow_id: str) -> list[NewJob]:
    """Rewrite the output of `Workflow.jobs` as if it had been given this id.

    Raises:
        CodecError: A job's body can't be read, for example because it is encrypted.
    """
    return [
        replace(job, id=within(flow_id, job.id), body=_body(job.body, flow_id) if is_member(job.id) else job.body)
        for job in jobs
    ]


def _body(body: bytes, flow_id: str) -> bytes:
    """Point a body's inputs at this workflow's steps, and keep all other bytes unchanged."""
    span = _inputs_in(body)
    if span is None:
        return body
    inputs = {
        name: one._replace(
            sources=tuple(
                (path, source._replace(step_id=within(flow_id, source.step_id))) for path, source in one.sources
            )
        )
        for name, one in inputs_of(decode(body[span])).items()
    }
    return body[: span.start] + encode(pack_inputs(inputs)) + body[span.stop :]


def _inputs_in(body: bytes) -> slice | None:
    reader = msgpack.Unpacker(max_buffer_size=max(1, len(body)))
    reader.feed(body)
    try:
        for _ in range(reader.read_map_header()):
            key_start = reader.tell()
            reader.skip()  # not `unpack`, which would allocate whatever a hostile key claims
            start = reader.tell()
            reader.skip()
            if decode(body[key_start:start]) == INPUTS:
                return slice(start, reader.tell())
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise CodecError("the body of a workflow's job can't be read", cause=error) from error
    return None
