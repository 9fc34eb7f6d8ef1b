"""When a node's process is proven to have ended: only by who sees it, and doubt is no proof."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.cluster.process_identity import GONE, ProcessIdentity, boot_id_of, has_ended, is_seen, life_of

HERE, THERE = "0123456789abcdef", "fedcba9876543210"
NODE = ProcessIdentity(HERE, 77, 1_000)
BOOT_ID = boot_id_of("ab12", NODE)

lives = st.builds(ProcessIdentity, st.sampled_from([HERE, THERE]), st.integers(1, 4), st.integers(0, 3))


@pytest.mark.parametrize(
    ("space", "started", "ended"),
    [
        (HERE, 1_000, False),  # it lives
        (HERE, 2_000, True),  # its pid is another's by now
        (HERE, GONE, True),
        (HERE, None, False),  # hidden from this user
        (THERE, GONE, False),  # another machine or container: what has this pid there says nothing
        ("", GONE, False),  # this process does not know where it is
    ],
)
def test_an_end_is_proven_where_the_process_would_be_seen(space, started, ended):
    assert has_ended(BOOT_ID, space, lambda pid: started if pid == NODE.pid else None) is ended


@pytest.mark.parametrize(
    "boot_id",
    [
        "",
        "0a1b2c3d4e5f6071",
        BOOT_ID + "\n",
        BOOT_ID + ".1",
        f"ab12.{HERE}.0.5",
        f"ab12.{HERE}.-1.5",
        f"ab12.{HERE}.5.",
        f"ab12..{HERE}.5",
        f"ab12.{HERE}.99999999999.5",
        f"ab12.{HERE}.٣.5",
    ],
)
def test_boot_id_without_a_process_proves_nothing(boot_id):
    """Some systems tell none, and one may be spoiled; pid 0 and below would stand for groups of processes."""
    assert life_of(boot_id) is None
    assert not has_ended(boot_id, HERE, lambda _: GONE)
    assert not is_seen(boot_id, HERE)


def test_a_process_is_seen_by_its_own_machine_alone():
    assert [is_seen(BOOT_ID, space) for space in (HERE, THERE, "")] == [True, False, False]


def test_a_boot_id_without_a_process_is_as_before():
    assert boot_id_of("ab12", None) == "ab12"


@given(lives)
def test_boot_id_identifies_its_process(life):
    assert life_of(boot_id_of("ab12", life)) == life


@pytest.mark.ci
@given(lives, st.dictionaries(st.tuples(st.sampled_from([HERE, THERE]), st.integers(1, 4)), st.integers(0, 3)))
def test_no_living_process_is_ever_taken_for_dead(life, table):
    """Whatever else runs, here and there."""
    table[life.space, life.pid] = life.started
    for space in (HERE, THERE):
        assert not has_ended(boot_id_of("ab12", life), space, lambda pid, at=space: table.get((at, pid), GONE))
