"""The codec's mutants (S4, S5): each bug, planted, is caught by the test that is named beside it."""

from __future__ import annotations

import msgpack
import pytest
from planting import CheckedPatch
from suites import suite

from callboard.core import codec

rules = suite("test_codec")

UNPACK = msgpack.unpackb
EXTENSION = msgpack.packb(msgpack.ExtType(7, b"x"))


def without(monkeypatch, **limits):
    """Decode with other limits than ours."""
    monkeypatch.setattr(codec, "unpackb", lambda data, **given: UNPACK(data, **given | limits))


def arrays_are_unbounded(monkeypatch):
    without(monkeypatch, max_array_len=1 << 30)


def extensions_are_values(monkeypatch):
    without(monkeypatch, ext_hook=lambda code, _: code, max_ext_len=1 << 20)


def keys_may_be_anything(monkeypatch):
    without(monkeypatch, strict_map_key=False)


def other_errors_come_through(monkeypatch):
    class Nobodys(Exception):
        """Raised by nobody."""

    monkeypatch.setattr(codec, "ValueError", Nobodys, raising=False)
    monkeypatch.setattr(codec.msgpack, "UnpackException", Nobodys)


def the_size_is_not_checked(monkeypatch):
    monkeypatch.setattr(codec, "len", lambda _: 0, raising=False)


MUTANTS = {
    arrays_are_unbounded: rules.test_arrays_are_bounded_in_elements,
    extensions_are_values: lambda: rules.test_hostile_bytes_raise_codec_error(EXTENSION),
    keys_may_be_anything: lambda: rules.test_hostile_bytes_raise_codec_error(msgpack.packb({1: 2})),
    other_errors_come_through: lambda: rules.test_hostile_bytes_raise_codec_error(b"\xa1\xff"),
    the_size_is_not_checked: rules.test_the_size_is_bounded_both_ways,
}


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda value: value.__name__)
def test_a_mutant_is_caught(mutant, monkeypatch):
    check = MUTANTS[mutant]
    check()
    mutant(monkeypatch)
    with pytest.raises((Exception, pytest.fail.Exception)):  # whatever shows it: an assertion, or what came through
        check()


def test_every_mutant_applies():
    for mutant in MUTANTS:
        with CheckedPatch.context() as patch:
            mutant(patch)
