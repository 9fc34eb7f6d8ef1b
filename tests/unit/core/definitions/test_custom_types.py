"""Registered types travel by their annotation. test_native_libraries.py does the same with numpy and pandas."""

from dataclasses import dataclass
from decimal import Decimal
from types import SimpleNamespace

import pytest

import callboard
from callboard.core.definitions.custom_types import converters
from callboard.core.definitions.typed_values import from_plain, to_plain
from callboard.core.durable.steps import encode_step


class Vector(SimpleNamespace):
    """Like an array, it refuses to be compared."""

    __hash__ = None

    def __eq__(self, other):
        raise ValueError("ambiguous")


@dataclass
class Page:
    """Holds registered values."""

    vectors: list[Vector | None]


def register(encode=lambda vector: vector.data):
    callboard.register_type(Vector, encode=encode, decode=lambda data: Vector(data=data))


@pytest.fixture(autouse=True)
def registered():
    register()
    yield
    converters.pop(Vector, None)


def test_it_is_restored_within_other_types():
    plain, label, _ = to_plain(Page([Vector(data=b"\xff"), None]), Page)
    assert plain == {"vectors": [b"\xff", None]}
    assert from_plain(plain, Page, label).vectors[0].data == b"\xff"


def test_name_in_the_data_chooses_no_type():
    with pytest.raises(TypeError, match="annotated with something else"):
        from_plain(b"x", Page, "Vector")


def test_each_mistake_names_its_remedy():
    with pytest.raises(callboard.Unserialisable, match="-> Vector"):
        encode_step("embed", lambda: None, Vector(data=1))
    with pytest.raises(callboard.Unserialisable, match=r"such as dict\[int, int\]"):
        encode_step("count", lambda: None, {1: 2})
    for changed in ({1: 2}, Decimal(1)):
        with pytest.raises(TypeError, match="must return plain data"):
            to_plain(Vector(data=changed), Vector)
    del converters[Vector]
    with pytest.raises(Exception, match=r"needs callboard\.register_type"):
        from_plain(b"x", Vector, "Vector")


@pytest.mark.parametrize("cls", [Page, Decimal, int, object, type("Rows", (list,), {}), list[Vector], "Vector"])
def test_registration_that_would_be_ignored_is_refused(cls):
    with pytest.raises(callboard.InvalidArgument):
        callboard.register_type(cls, encode=str, decode=str)
