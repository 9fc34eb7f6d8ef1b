"""Planting bugs in Redis's scripts."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from callboard.backends.store.redis import scripts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

Patch = pytest.MonkeyPatch


@pytest.fixture(autouse=True)
def fresh_scripts() -> Iterator[None]:
    """No script is kept from another test."""
    yield
    scripts.script.cache_clear()


def in_lua(file: str, old: str, new: str) -> Callable[[Patch], None]:
    """A change of a script's text, which must occur there once."""

    def plant(patch: Patch) -> None:
        read = scripts._read
        assert read(file).count(old) == 1, f"{file}.lua has changed: plant {old!r} anew"
        patch.setattr(scripts, "_read", lambda name: read(name).replace(old, new) if name == file else read(name))
        scripts.script.cache_clear()

    return plant
