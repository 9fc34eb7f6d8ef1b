"""The placement of jobs on worker processes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.execution.placement import UNKNOWN, Need, ProcessLoad
from callboard.core.execution.placement import place as place_groups
from callboard.core.execution.prefetch import AHEAD_MAX_S, HELD_MAX

IDLE = ProcessLoad(slots=1, held=0, work_s=0.0)
FAST = (1 / 1024, Need.ROOM)  # about a millisecond, and sums of it are exact
NEW = (UNKNOWN, Need.ROOM)
CAREFUL = (1 / 1024, Need.SLOT)
LOST = (1 / 1024, Need.PROCESS)


def place(line, processes):
    """Of single jobs: the worker process of each."""
    placed = place_groups([(*job, 1) for job in line], processes)
    assert all(jobs == 1 for _, jobs in placed)
    return [position for position, _ in placed]


def test_each_job_gets_a_free_slot_before_any_waits_behind_another():
    assert sorted(place([FAST] * 3, [IDLE, IDLE, IDLE])) == [0, 1, 2]


def test_without_a_free_slot_a_job_goes_behind_the_least_expected_work():
    busy = [ProcessLoad(1, 1, 0.009), ProcessLoad(1, 1, 0.002), ProcessLoad(1, 1, 0.005)]
    assert place([FAST], busy) == [1]


def test_about_twenty_milliseconds_of_work_wait_in_a_process_and_no_more():
    placed = place([FAST] * 100, [IDLE])
    assert len(placed) == 21  # the one that runs, and those that found at most 20 ms ahead of them


def test_fast_jobs_queue_up_to_the_bound():
    assert len(place([(0.000001, Need.ROOM)] * 5_000, [IDLE])) == HELD_MAX


def test_nothing_is_put_behind_a_job_of_an_unknown_name():
    assert place([NEW, FAST, FAST], [IDLE]) == [0]
    assert place([NEW, NEW, FAST], [IDLE, IDLE]) in ([0, 1], [1, 0])


def test_an_unknown_job_may_wait_behind_fast_ones():
    assert place([FAST, NEW, FAST], [IDLE]) == [0, 0]


def test_nothing_is_put_behind_a_job_that_was_lost():
    assert place([LOST, FAST], [IDLE]) == [0]
    assert place([LOST, FAST, FAST], [IDLE, ProcessLoad(1, 1, 0.0)]) == [0, 1, 1]


def test_a_job_that_was_lost_waits_for_an_empty_process_and_blocks_later_jobs():
    assert place([LOST, FAST], [ProcessLoad(1, 1, 0.0)]) == []
    assert place([LOST, FAST], [ProcessLoad(10, 1, 0.0)]) == []  # a thread pool's process with nine free slots
    assert place([LOST, FAST], [ProcessLoad(10, 0, 0.0)]) == [0]


def test_a_careful_job_waits_for_a_free_slot_and_nothing_waits_behind_it():
    assert place([CAREFUL, FAST], [ProcessLoad(1, 1, 0.0)]) == []
    assert place([CAREFUL, FAST], [IDLE]) == [0]
    assert place([CAREFUL, FAST, FAST], [IDLE, ProcessLoad(1, 1, 0.0)]) == [0, 1, 1]
    assert sorted(place([CAREFUL] * 3, [IDLE] * 2)) == [0, 1]


def test_a_careful_job_takes_one_of_many_slots_and_the_others_go_on():
    assert place([CAREFUL, FAST, CAREFUL, FAST], [ProcessLoad(3, 0, 0.0)]) == [0, 0, 0]
    assert place([FAST, CAREFUL], [ProcessLoad(1, 0, 0.0)]) == [0]


def test_a_process_with_several_slots_fills_them_first_whatever_runs():
    assert place([NEW] * 5, [ProcessLoad(slots=4, held=0, work_s=0.0)]) == [0, 0, 0, 0]


def test_work_ahead_is_shared_by_the_slots_of_a_process():
    placed = place([FAST] * 1_000, [ProcessLoad(slots=10, held=0, work_s=0.0)])
    assert 200 <= len(placed) <= 223


def test_a_slot_of_many_is_free_soon_though_each_job_takes_long():
    assert len(place([(0.02, Need.ROOM)] * 100, [ProcessLoad(slots=10, held=10, work_s=0.2)])) == 9
    assert place([(0.03, Need.ROOM)], [ProcessLoad(slots=1, held=1, work_s=0.03)]) == []


def test_without_processes_everything_waits():
    assert place([FAST], []) == []
    assert place([FAST], [ProcessLoad(0, 0, 0.0)]) == []


loads = st.lists(
    st.builds(
        lambda slots, held, work_s: ProcessLoad(slots, held, work_s if held else 0.0),
        st.integers(0, 4),
        st.integers(0, 6),
        st.sampled_from([0.0, 0.004, 0.02, UNKNOWN]),
    ),
    max_size=5,
)
lines = st.lists(
    st.tuples(st.sampled_from([0.00001, 0.001, 0.02, 5.0, UNKNOWN]), st.sampled_from(Need)),
    max_size=60,
)


@pytest.mark.ci
@given(lines, loads)
def test_every_placement_keeps_the_rules(line, processes):
    held = [load.held for load in processes]
    work = [load.work_s for load in processes]

    def soon(at):
        """Return whether a slot is expected to be free for one more within 10 ms."""
        slots = processes[at].slots
        return held[at] < slots or work[at] / held[at] * (held[at] - slots + 1) / slots <= AHEAD_MAX_S

    closed = set()
    placed = place(line, processes)
    assert len(placed) <= len(line)
    for (expected_s, need), at in zip(line, placed, strict=False):
        slots = processes[at].slots
        assert slots > 0
        assert at not in closed
        if need is Need.PROCESS:
            assert held[at] == 0
            closed.add(at)
        elif need is Need.SLOT:
            assert held[at] < slots
        else:
            assert soon(at)
            free = [n for n, load in enumerate(processes) if n not in closed and held[n] < load.slots]
            assert held[at] < slots or not free
        held[at] += 1
        work[at] += UNKNOWN if need else expected_s
    if len(placed) < len(line) and line[len(placed)][1] is not Need.PROCESS:  # the next one really has no place
        patient = line[len(placed)][1] is Need.ROOM
        for at, load in enumerate(processes):
            assert at in closed or load.slots == 0 or (held[at] >= load.slots and not (soon(at) and patient))


def test_a_group_is_shared_out_in_one_piece_for_each_process():
    placed = place_groups([(0.000_01, Need.ROOM, 900)], [IDLE] * 3)
    assert sorted(position for position, _ in placed) == [0, 1, 2]
    assert all(298 <= jobs <= 302 for _, jobs in placed)
    assert sum(jobs for _, jobs in placed) == 900


def test_a_group_takes_all_free_slots_before_any_of_it_waits():
    assert dict(place_groups([(*FAST, 4)], [ProcessLoad(1, 1, 0.0), ProcessLoad(3, 0, 0.0), IDLE])) == {1: 3, 2: 1}


def test_rest_of_a_group_blocks_later_jobs():
    assert place_groups([(*NEW, 3), (*FAST, 1)], [ProcessLoad(2, 0, 0.0)]) == [(0, 2)]


def test_a_group_fills_a_process_up_to_the_bound():
    assert place_groups([(0.000_001, Need.ROOM, 4_096)], [ProcessLoad(10, 7, 0.0)]) == [(0, HELD_MAX - 7)]


@pytest.mark.ci
@given(st.sampled_from([1 / 16_384, 1 / 1024, 1 / 64, 5.0, UNKNOWN]), st.integers(1, 400), loads)
def test_as_many_of_a_group_go_as_would_one_by_one_and_no_process_is_overfilled(seconds, jobs, processes):
    job = seconds, Need.ROOM
    placed = place_groups([(*job, jobs)], processes)
    assert len(dict(placed)) == len(placed)
    assert sum(count for _, count in placed) == len(place([job] * jobs, processes))
    for position, count in placed:
        assert 0 < count <= len(place([job] * jobs, [processes[position]]))
