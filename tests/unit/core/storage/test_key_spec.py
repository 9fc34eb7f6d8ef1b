"""A job's keys and tenant, as they are checked and stored."""

from __future__ import annotations

import pytest

from callboard.core.errors import InvalidArgument
from callboard.core.storage.key_spec import KeySpec, Tenant, keys_of, pack_key_spec, unpack_key_spec


def test_key_spec_holds_a_jobs_keys_and_tenant():
    assert keys_of("stripe") == ("stripe",)
    assert keys_of(["b", "a", "b"]) == ("a", "b")
    assert keys_of([]) is None
    spec = KeySpec("q", ("a",), Tenant("acme", 2.5), -3)
    assert unpack_key_spec(pack_key_spec(spec)) == spec
    for wrong in (7, "", ["a"] * 11, "a*", ["a", None]):
        with pytest.raises(InvalidArgument):
            keys_of(wrong)
    for wrong in (("", 1.0), ("a", 0), ("a", "1"), ("a", 1e9)):
        with pytest.raises(InvalidArgument):
            Tenant(*wrong)
