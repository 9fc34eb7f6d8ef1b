"""The quick part of tests/upgrade: no public name of a released version is gone, and what it stored in SQLite is read.

Here, so that whoever changes one of them hears of it at once.
"""

from __future__ import annotations

import re
from itertools import zip_longest

import pytest
from old_version import RELEASES
from public_names import BY_NAME, OLD, public_names
from stored_data import load
from suites import suite
from upgradekit import run_command

import callboard
from callboard.core.events import EVENTS

stored_tests = suite("test_upgrade_stored")

BY_PLACE = {"POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD"}
ON_PURPOSE = {
    "setting web_proxies",  # without a header for users' names, no proxy is believed unless it is named
    "callboard.celery.Celery.GroupResult",  # a method that only called the class is the class now, for its `restore`
}


def broken(name, old, new):
    """Describe the changes that would break a caller of the old version."""
    if name.startswith("event "):  # its meaning may be worded otherwise, as long as it names the same fields
        new = [new[0], *re.findall(r"\w+", EVENTS[name.removeprefix("event ")].meaning)]
    if name.startswith("$ ") and not new[3]:  # what had to be given may be left out by now
        new = [*new[:3], old[3], *new[4:]]
    if name == "$ callboard node --executor":  # it may be repeated now, and the last plain value still counts
        new = [new[0], old[1], *new[2:]]
    if name.startswith(("event ", "setting ", "$ ")) or name.endswith(" is"):
        fixed = 4 if name.startswith("$ ") else 3 if name.startswith("setting ") else 1
        if not name.endswith(" is") and new[:fixed] != old[:fixed]:
            yield f"{name}: {new[:fixed]} instead of {old[:fixed]}"
        yield from (f"{name} without {one}" for one in old if one not in new)
    elif old is not None and new is None:
        yield f"{name} can't be called"
    elif old is not None:
        yield from broken_call(name, old, new)


def is_same_default(old, new):
    """A record is the same default if it has only gained a last field that is unset."""
    return old in {None, new, new and re.sub(r", \w+=None\)$", ")", new)}


def broken_call(name, old, new):
    places = [[one for one, kind, _ in call if kind in BY_PLACE] for call in (old, new)]
    if any(before not in (None, now) for before, now in zip_longest(*places)):
        yield f"{name} takes {places[1]} by place instead of {places[0]}"
    now = {one: (kind, default) for one, kind, default in new}
    for one, kind, default in old:
        if (
            one not in now
            or (kind in BY_NAME and now[one][0] not in BY_NAME)
            or not is_same_default(default, now[one][1])
        ):
            yield f"{name}: argument {one}={default} is now {now.get(one)}"
    yield from (
        f"{name} needs {one}"
        for one, (kind, default) in now.items()
        if one not in [before for before, *_ in old] and default is None and not kind.startswith("VAR_")
    )


@pytest.mark.parametrize("release", RELEASES)
def test_no_public_name_is_gone_or_takes_less(release):
    now = public_names()
    assert [
        what
        for name, old in OLD[release].items()
        if name not in ON_PURPOSE
        for what in (broken(name, old, now[name]) if name in now else [f"{name} is gone"])
    ] == []


def test_a_changed_call_is_noticed():
    old = [["a", "POSITIONAL_OR_KEYWORD", None], ["b", "KEYWORD_ONLY", "1"], ["more", "VAR_KEYWORD", None]]
    c = ["c", "KEYWORD_ONLY", None]
    assert list(broken("f", old, [*old, ["c", "KEYWORD_ONLY", "2"]])) == []
    assert list(broken("f", old, [[*old[0][:2], "1"], *old[1:]])) == []  # what had to be given may be left out
    for new in (old[1:], [*old, c], [old[0], ["b", "KEYWORD_ONLY", "2"]], [["x", *old[0][1:]], *old], None):
        assert list(broken("f", old, new)), new


@pytest.mark.parametrize("release", RELEASES)
def test_released_sqlite_data_is_readable(release, tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    load("sqlite", url, release)
    run_command(f"migrate --store {url}")
    stored_tests.test_results_keys_limits_and_the_failed_list_go_on(url)
    callboard.connect(url).close()
