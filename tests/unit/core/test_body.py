"""The quick reading of short bodies finds what the whole one finds, or nothing."""

from __future__ import annotations

from datetime import UTC, datetime

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.body import Body, encode_body, plain_arguments, read_body
from callboard.core.errors import PayloadTooLarge


@pytest.mark.parametrize("arguments", [{}, {"n": 1}, {"at": datetime(2030, 1, 1, tzinfo=UTC), "l": [b"x", {"y": "é"}]}])
def test_plain_arguments_are_read(arguments):
    assert plain_arguments(encode_body("job", arguments, {})) == arguments


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\x81\xa1a",
        b"\x81\xa1a\x80\x00",
        b"\x81\xa1a\x90",
        b"\x81\xa1a\x81\x01\x01",
        b"\x81\xa1a\x81\xa1n\xa1\xff",
        b"\x81\xa1a\x81\xa1n\xdd\xff\xff\xff\xff",
        msgpack.packb({"a": {"n": msgpack.ExtType(1, b"x")}}),
        msgpack.packb({"a": {}, "h": {"k": "v"}}),
        msgpack.packb({"b": {}}),
        b"\x81\xa1a\x81\xa1n" + b"\x91" * 1_023 + b"\x00",
    ],
    ids=lambda body: body[:12].hex(),
)
def test_all_else_is_left_to_the_whole_reading(body):
    assert plain_arguments(body) is None


@given(st.sampled_from([b"", b"\x81\xa1n"]), st.binary(max_size=16))
def test_whatever_it_reads_the_whole_reading_reads_alike(begin, rest):
    body = b"\x81\xa1a" + begin + rest
    if (found := plain_arguments(body)) is not None:
        assert repr(read_body(body)) == repr(Body(found))


@pytest.mark.parametrize(
    "nest", [lambda inner: [inner] * 100, lambda inner: dict.fromkeys(map(str, range(100)), inner)]
)
def test_nested_repeats_are_refused_without_being_encoded(nest):
    value = "x" * 1_000
    for _ in range(3):
        value = nest(value)
    with pytest.raises(PayloadTooLarge, match=r"is over [\d,]+ bytes encoded, the limit is 1,048,576"):
        encode_body("job", {"rows": value}, {})
