"""The decisions of a cluster on notes, without a store."""

from callboard.core.notes import cluster
from callboard.core.notes.values import Note


def notes_of(puts):
    return [Note(put.id, 7, put.line, put.place, put.data) for put in puts]


def test_a_cluster_that_was_carried_over_keeps_its_id_and_its_numbers_go_on():
    head = cluster.head_of(notes_of(cluster.first_notes("abc", 41, 1 << 60)))
    assert (head.cluster_id, head.terms.draw()[0], head.locks.draw()[0]) == ("abc", 42, (1 << 60) + 1)
