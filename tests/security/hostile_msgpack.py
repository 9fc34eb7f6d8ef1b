"""Feeds hostile frames to each decoder under a memory cap. A MemoryError ends it."""

import resource
from pathlib import Path

import msgpack

from callboard.backends.relay import wire
from callboard.backends.store.redis import rows
from callboard.core import body, codec
from callboard.core.errors import CodecError
from callboard.core.workflows import copies

ROOM_BYTES = 128 << 20
ROUNDS = 60


def array(length: int) -> bytes:
    return b"\xdd" + length.to_bytes(4)


def refuses(decode, frame: bytes) -> None:
    try:
        decode(frame)
    except CodecError:
        return
    raise AssertionError(f"{decode.__name__} accepted {frame[:20]!r}")


used_bytes = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (used_bytes + ROOM_BYTES,) * 2)

# Nested arrays that claim elements which never come.
for claimed in (1_000_000, 100_000, codec.ARRAY_MAX):
    for _ in range(5):
        for decoder in (body.read_body, codec.decode, wire.decode, rows._unpack, copies._inputs_in):
            refuses(decoder, (b"\x81" + array(claimed) * 1000).ljust(codec.FRAME_MAX_BYTES, b"\xc1"))
for _ in range(ROUNDS * 5):
    assert body.plain_arguments(b"\x81\xa1a" + b"\xdc\x03\xd0" * 330) is None

# Complete frames that fail after 4 MB were built: at invalid text, an extension, a key or a timestamp.
WIDE = msgpack.packb("\N{ROCKET}" + "x" * 1_000_000)
for last in (b"\xa1\xff", b"\xd4\x07\x00", b"\x81\x80\x00", b"\xd4\xff\x00"):
    for _ in range(ROUNDS):
        for decoder in (codec.decode, wire.decode):
            refuses(decoder, b"\x91\x92" + WIDE + last)

assert codec.decode(codec.encode({"still": ["works", 1]})) == {"still": ["works", 1]}
