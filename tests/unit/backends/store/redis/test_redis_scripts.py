"""The loader of Lua scripts. Lua reads an unknown name only when its line runs, so these tests look for them first."""

import re
from importlib.resources import files

from callboard.backends.store.redis import scripts

FOLDER = files("callboard.backends.store.redis").joinpath("lua")
OPERATIONS = [
    file.name.removesuffix(".lua") for file in FOLDER.iterdir() if "\nreturn " in file.read_text(encoding="utf-8")
]


def test_fields_become_indexes_and_comments_are_dropped():
    text = "-- Row = {id (or 0, if new), queue\n-- (or ''), name}\n  f(row[Row.name], row[Row.id], BATCH_MAX)  -- why"
    assert scripts._inline(text) == "\n\nf(row[3], row[1], 4096)"


def test_scripts_use_only_declared_fields_and_constants():
    assert len(OPERATIONS) > 40
    for name in OPERATIONS:
        assert re.findall(r"\b(?:[A-Z][a-z]\w*\.|E_|LIST_|UNTIL_)\w+", scripts.script(name).text) == [], name


def test_parts_of_a_script_declare_no_conflicting_fields(monkeypatch):
    monkeypatch.setattr(scripts, "_inline", lambda text: scripts._read("fields") + text)
    for name in OPERATIONS:
        declared = set(scripts._FIELDS.findall(scripts.script.__wrapped__(name).text))
        assert len(declared) == len(dict(declared)), name
