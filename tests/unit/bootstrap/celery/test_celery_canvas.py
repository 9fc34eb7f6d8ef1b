"""Signatures and what they are joined to: as Celery 5 joins them, with the same results."""

from __future__ import annotations

import json

import pytest

from callboard.celery import Celery, chain, chord, group, signature
from callboard.celery.current import apps
from callboard.celery.exceptions import InvalidTaskError, Unsupported


class _Tasks:
    def __init__(self, app):
        self.add = app.task(name="c.add")(lambda x, y: x + y)
        self.total = app.task(name="c.total")(sum)


def shown(made):
    """Without the module of the tasks."""
    return repr(made).replace("c.", "")


@pytest.fixture
def t():
    before = apps.current
    yield _Tasks(Celery("canvas", task_always_eager=True))
    apps.current = before


JOINED = {
    "a task and a task": (lambda t: t.add.s(1, 1) | t.add.s(2), "add(1, 1) | add(2)", 4),
    "chain()": (lambda t: chain(t.add.s(1, 1), t.add.s(2), t.add.s(3)), "add(1, 1) | add(2) | add(3)", 7),
    "chain of a list": (lambda t: chain([t.add.s(1, 1), t.add.s(2)]), "add(1, 1) | add(2)", 4),
    "chains in a chain": (
        lambda t: chain(chain(t.add.s(1, 1), t.add.s(2)), chain(t.add.s(3), t.add.s(4))),
        "add(1, 1) | add(2) | add(3) | add(4)",
        11,
    ),
    "a group": (
        lambda t: group(t.add.s(i, i) for i in range(3)),
        "group([add(0, 0), add(1, 1), add(2, 2)])",
        [0, 2, 4],
    ),
    "a group and a task": (
        lambda t: group(t.add.s(1, 1), t.add.s(2, 2)) | t.total.s(),
        "%total([add(1, 1), add(2, 2)])",
        6,
    ),
    "a task and a group": (
        lambda t: t.add.s(1, 1) | group(t.add.s(1), t.add.s(2)),
        "add(1, 1) | group([add(1), add(2)])",
        [3, 4],
    ),
    "a group within": (
        lambda t: t.add.s(1, 1) | group(t.add.s(1), t.add.s(2)) | t.total.s() | t.add.s(7),
        "add(1, 1) | %(total([add(1), add(2)]) | add(7))",
        14,
    ),
    "a group of one": (lambda t: t.add.s(1, 1) | group(t.add.s(1)), "add(1, 1) | add(1)", 3),
    "a group in a chain": (
        lambda t: chain(group(t.add.s(1, 1), t.add.s(2, 2))),
        "group([add(1, 1), add(2, 2)])",
        [2, 4],
    ),
    "two groups": (
        lambda t: group(t.add.s(1, 1), t.add.s(2, 2)) | group(t.total.s(), t.total.s()),
        "%[add(1, 1), add(2, 2)] | group([total(), total()])",
        [6, 6],
    ),
    "a chord": (lambda t: chord([t.add.s(1, 1), t.add.s(2, 2)])(t.total.s()), None, 6),
    "a chord and a task": (
        lambda t: chord([t.add.s(1, 1), t.add.s(2, 2)], t.total.s()) | t.add.s(3),
        "%(total([add(1, 1), add(2, 2)]) | add(3))",
        9,
    ),
    "a map": (lambda t: t.total.map([[1, 2], [3]]), "[total(x) for x in [[1, 2], [3]]]", [3, 3]),
    "a starmap": (lambda t: t.add.starmap([(1, 2), (3, 4)]), "[add(*x) for x in [(1, 2), (3, 4)]]", [3, 7]),
    "chunks": (lambda t: t.add.chunks([(1, 2), (3, 4), (5, 6)], 2), None, [[3, 7], [11]]),
}


@pytest.mark.parametrize("name", JOINED)
def test_combined_signatures_run(t, name):
    make, text, expected = JOINED[name]
    made = make(t)
    if text is not None:
        assert shown(made) == text
    result = made if hasattr(made, "get") and not isinstance(made, dict) else made.delay()
    assert result.get() == expected


def test_the_module_is_shown_once(t):
    assert repr(t.add.s(1) | t.add.s(2)) == "c.add(1) | add(2)"
    assert repr(chord([t.add.s(1, 1)], t.add.s(2))) == "%c.add([add(1, 1)], 2)"


def test_a_signature_takes_more_arguments_unless_it_is_immutable(t):
    assert t.add.s(1)(2) == 3
    assert t.add.s(2).clone((1,)).args == (1, 2)
    assert t.add.si(1, 1).apply((5,)).get() == 2
    assert t.add.s(1).set(immutable=True, countdown=5).options == {"countdown": 5}
    assert t.add.s(1, y=2) == t.add.s(1, y=2)


def test_a_signature_is_plain_data(t):
    made = chain(t.add.s(1, 1), group(t.add.s(2), t.add.s(3)), t.total.s())
    again = signature(json.loads(json.dumps(made)))
    assert repr(again) == repr(made)
    assert again.delay().get() == 9


def test_joining_changes_none_of_the_parts(t):
    first, both = t.add.s(1, 1), group(t.add.s(1), t.add.s(2))
    first | both | t.total.s()
    first.clone().set(queue="q")
    assert (shown(first), first.options, shown(both)) == ("add(1, 1)", {}, "group([add(1), add(2)])")


def test_links_and_errors_of_a_chain_belong_to_its_last_task(t):
    calls = []
    callback = t.add.app.task(name="c.told")(calls.append)
    chain(t.add.s(1, 1), t.add.s(2)).apply_async(link=callback.s())
    assert calls == [4]


def test_invalid_signature_is_reported(t):
    with pytest.raises(InvalidTaskError, match=r"write task\.s"):
        group([len, len])
    with pytest.raises(InvalidTaskError, match="must name its task"):
        signature({"args": [1]})
    with pytest.raises(InvalidTaskError, match="needs a body"):
        chord([t.add.s(1, 1)])()
    with pytest.raises(Unsupported, match="headers="):
        t.add.s(1).stamp(who="me")
