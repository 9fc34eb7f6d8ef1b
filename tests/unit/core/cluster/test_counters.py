"""The decisions of a key-value cluster, without a store."""

import pytest

from callboard.core.cluster import broadcasts
from callboard.core.cluster import counters as cluster
from callboard.core.kv.values import KvEntry, Sweep


def entries_of(puts):
    return [KvEntry(put.id, 7, put.list_name, put.position, put.data) for put in puts]


def test_a_cluster_that_was_carried_over_keeps_its_id_and_its_numbers_go_on():
    head = cluster.head_of(entries_of(cluster.first_entries("abc", 41, 1 << 60)))
    assert (head.cluster_id, head.terms.draw()[0], head.locks.draw()[0]) == ("abc", 42, (1 << 60) + 1)


@pytest.mark.ci
@pytest.mark.parametrize(("size_bytes", "apart_ms", "kept"), [(10, 1, 10_000), (60_000, 1, 1_118), (10, 1_000, 600)])
def test_broadcasts_stay_within_a_32nd_of_the_first_bound_and_their_entry_stays_small(size_bytes, apart_ms, kept):
    entries, message, dropped = entries_of(cluster.first_entries("abc"))[-1:], bytes(size_bytes), 0
    for number in range(1, kept + 500):
        _, sent, *sweeps = broadcasts.sending(message, entries, number * apart_ms).writes
        entries = entries_of([sent])
        dropped = max([dropped, *(sweep.last for sweep in sweeps if isinstance(sweep, Sweep))])
        assert len(sent.data) < 1_000
        assert min(number, kept * 31 // 32) <= number - dropped <= kept * 33 // 32 + 1
