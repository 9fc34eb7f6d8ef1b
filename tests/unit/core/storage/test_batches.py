"""Ids that count, pieces, ranges and assignments: each value stands for exactly its single jobs."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace
from itertools import combinations

import pytest

from callboard.core.codec import SEALED
from callboard.core.records import (
    AssignedRange,
    Completed,
    Held,
    NewBatch,
    NewJob,
    NewJobs,
    Outcome,
    OutcomeKind,
    Step,
    TakenJob,
    TakenJobs,
    Token,
    jobs_in,
    outcomes_in,
)
from callboard.core.records.batches import TokenRange
from callboard.core.storage import assignments, batches, ids, ranges

HEAD = "018bcfe56800f0123456789abcde"
FIRST = NewJob(f"{HEAD}0000", "app.work", "q", b"0")


def named(place: int, batch: int = 7, assignment: int = 3) -> Held:
    return Held(
        batches.ref_of(batch, place), f"{HEAD[:-1]}{batch:x}{place:04x}", assignments.token_of(2, assignment, place)
    )


def taken(place: int, **other: object) -> TakenJob:
    job = TakenJob(
        *named(place),
        "app.work",
        "q",
        b"%d" % place,
        1,
        0,
        Step.HANDLE,
        None,
        None,
        None,
        None,
        has_failed_hook=False,
        pushed_ms=5,
    )
    return job._replace(**other)


def done(place: int, result: bytes | None = None, **where: int) -> Outcome:
    return Outcome(named(place, **where), OutcomeKind.COMPLETED, result=result)


# Ids ------------------------------------------------------------------------------------------------------------------


def test_a_sequential_id_names_its_batch_and_position():
    for place in (0, 1, 255, 256, ids.BATCH_SPAN - 1):
        job_id = ids.id_after(FIRST.id, place)
        assert ids.split_id(job_id) == (f"{HEAD}*", place)
        assert ids.id_at(f"{HEAD}*", place) == ids.id_at(job_id, 0) == job_id


def test_no_other_id_counts():
    for job_id in (
        "",
        "a",
        f"{HEAD}*",
        f"{HEAD}1000",
        f"{HEAD}000",
        f"{HEAD}00000",
        f"{HEAD}0000\n",
        f"{HEAD}000A",
        f"{HEAD}00_1",
        f"{HEAD}000\N{ARABIC-INDIC DIGIT ONE}",
        f"{HEAD[:12]}4{HEAD[13:]}0000",
    ):
        assert ids.split_id(job_id) is None, job_id
        assert (ids.id_after(job_id, 0), ids.ids_from(job_id, 1)) == (job_id, [job_id])


def test_ids_count_on_from_any_position():
    for first in (0, 1, 254, 255, 256, 511, 4_000):
        for jobs in (0, 1, 2, 255, 256, 257, ids.BATCH_SPAN - first):
            assert ids.ids_from(f"{HEAD}{first:04x}", jobs) == [f"{HEAD}{first + n:04x}" for n in range(jobs)]


def test_refs_and_tokens_are_of_one_job_and_in_order():
    places = [(number, place) for number in (1, 2, 1 << 45) for place in (0, 1, ids.BATCH_SPAN - 1)]
    refs, tokens = [batches.ref_of(*one) for one in places], [assignments.token_of(9, *one) for one in places]
    assert (refs, tokens) == (sorted(set(refs)), sorted(set(tokens)))
    assert list(map(batches.split_ref, refs)) == places
    assert list(map(assignments.parts_of, tokens)) == [(9, *one) for one in places]


# Batches --------------------------------------------------------------------------------------------------------------


def test_a_job_that_needs_something_of_its_own_shares_no_batch():
    assert batches.batchable(replace(FIRST, delay_s=1.0, expires_s=2.0, priority=3, has_failed_hook=True))
    for own in ({"unique": ""}, {"gate": b""}, {"waits": True}, {"at_most_once": True}, {"name": ids.FLOW_NAME}):
        assert not batches.batchable(replace(FIRST, **own)), own


def test_jobs_that_are_added_to_a_list_leave_it_that_list():
    jobs = same = []
    jobs += TakenJobs()
    assert jobs is same
    assert (1,) + TakenJobs() == (1,)  # noqa: RUF005 - as programs wrote it of a tuple


def test_batched_push_is_the_sequence_of_its_jobs():
    alone, batch = replace(FIRST, id="a"), NewBatch(FIRST, [b"0", b"1", b""])
    each = alone, FIRST, replace(FIRST, id=f"{HEAD}0001", body=b"1"), replace(FIRST, id=f"{HEAD}0002", body=b""), alone
    jobs = NewJobs([alone, batch, alone])
    assert (jobs, len(jobs), hash(jobs), batch.each()) == (each, 5, hash(each), list(each[1:4]))
    assert [jobs[at] for at in range(-5, 5)] == [*each, *each]
    assert (jobs[1:4], jobs[::-2], jobs + each[:1], each[:1] + jobs) == (
        each[1:4],
        each[::-2],
        (*each, alone),
        (alone, *each),
    )
    for beyond in (5, -6):
        with pytest.raises(IndexError):
            jobs[beyond]
    assert batches.ids_in(jobs) == batches.ids_in(each) == [one.id for one in each]
    assert (batches.parts_in(jobs), batches.firsts_in(jobs)) == ([alone, batch, alone], [alone, FIRST, alone])
    assert batches.parts_in(each) == batches.firsts_in(each) == each
    assert not NewJobs([])


def some_pieces(rng: random.Random) -> list[bytes]:
    return [rng.randbytes(rng.choice((0, 0, 1, 2, 300))) for _ in range(rng.randint(1, 6))]


def test_any_run_of_pieces_comes_back():
    rng = random.Random(1)
    for pieces in (some_pieces(rng) for _ in range(100)):
        data = batches.join_pieces(pieces)
        for first, till in combinations(range(len(pieces) + 1), 2):
            assert batches.split_pieces(data, len(pieces), first, till) == tuple(pieces[first:till])
    most = [b"x" * (batches.PIECES_MAX_BYTES - ids.BATCH_SPAN + 1), *[b"y"] * (ids.BATCH_SPAN - 1)]
    assert batches.split_pieces(batches.join_pieces(most), len(most)) == tuple(most)


def test_pieces_are_stored_behind_their_ends():
    assert batches.join_pieces([b"ab", b"", b"c"]) == b"\x02\x00\x02\x00\x03\x00abc"
    assert (batches.join_pieces([b"ab"]), batches.split_pieces(b"", 3, 1)) == (b"ab", (b"", b""))


def test_damaged_pieces_are_reported():
    data = batches.join_pieces([b"ab", b"", b"c"])
    for wrong in (
        (data[:-1], 3),
        (data + b"x", 3),
        (data[:3], 3),
        (data, 2),
        (data, 4),
        (b"\x03" + data[1:], 3),
        (b"\x09" + data[1:], 3, 0, 1),
        (data, 3, 2, 2),
        (data, 3, -1, 1),
        (data, 3, 0, 4),
        (data, 0),
    ):
        assert batches.split_pieces(*wrong) is None, wrong


def test_pieces_that_are_taken_out_leave_no_byte():
    rng = random.Random(2)
    for pieces in (some_pieces(rng) for _ in range(200)):
        gone = [tuple(sorted(rng.sample(range(8), 2))) for _ in range(rng.randint(0, 2))]
        kept = [b"" if any(first <= at < till for first, till in gone) else one for at, one in enumerate(pieces)]
        assert batches.without_pieces(batches.join_pieces(pieces), len(pieces), gone) == (
            batches.join_pieces(kept) if any(kept) else b""
        )
    assert batches.without_pieces(b"damaged", 3, []) == b""


# Runs -----------------------------------------------------------------------------------------------------------------


def test_the_rest_of_a_run_is_what_no_other_one_has():
    rng, every = random.Random(3), list(combinations(range(10), 2))
    for _ in range(500):
        run, gone = rng.choice(every), rng.sample(every, rng.randint(0, 3))
        rest = ranges.rest_of(run, gone)
        assert [at for part in rest for at in range(*part)] == [
            at for at in range(*run) if not any(first <= at < till for first, till in gone)
        ]
        edges = [edge for part in rest for edge in part]
        assert edges == sorted(set(edges)), "none is empty, and none touches the next"


def test_a_run_is_the_outcomes_of_its_jobs():
    ends = [done(9), Completed(named(254), 3)]
    assert (outcomes_in(ends), jobs_in(ends)) == ([done(9), done(254), done(255), done(256)], 4)
    assert ends[1].tokens.each() == [named(place).token for place in (254, 255, 256)]


def test_the_tokens_of_a_run_are_found_among_few_and_among_many():
    run = TokenRange(Token(2, 10), 4)
    for others in (0, 20):
        tokens = {Token(1, 11), Token(2, 10), Token(2, 13), Token(2, 14), *(Token(3, seq) for seq in range(others))}
        assert sorted(run.among(tokens)) == [Token(2, 10), Token(2, 13)]


def test_neighbours_that_completed_are_gathered():
    ends = [
        done(5, b"5"),
        Completed(named(2), 3),
        done(7),
        done(1, b"1"),
        done(8, assignment=4),
        done(9, batch=8, assignment=4),
    ]
    assert ranges.gather(ends) == (
        [
            (named(1), 5, [b"1", b"", b"", b"", b"5"]),
            (named(7), 1, ()),
            (named(8, assignment=4), 1, ()),
            (named(9, 8, 4), 1, ()),
        ],
        [],
    )


def test_range_checks_each_jobs_own_id_and_assignment():
    other_id = done(1)._replace(held=named(1)._replace(id=named(2).id))
    assert [run.jobs for run in ranges.gather([done(0), other_id])[0]] == [1, 1]
    last, next_assignment = (Completed(named(place)._replace(token=Token(2, 4_095 + place)), 1) for place in (0, 1))
    assert [run.jobs for run in ranges.gather([last, next_assignment])[0]] == [1, 1]


def test_only_plain_completions_are_merged():
    others = [
        done(1)._replace(kind=OutcomeKind.FAILED),
        done(2)._replace(progress=(1.0, "")),
        done(3, b""),
        done(4, bytes(batches.SHARES_MAX_BYTES + 1)),
        done(5)._replace(held=named(5)._replace(id="own")),
    ][::-1]
    too_long = Completed(named(ids.BATCH_SPAN - 1), 2)
    assert ranges.gather([*others, done(0), too_long]) == ([(named(0), 1, ())], [*others, *too_long.each()])


def test_the_results_of_a_run_fit_into_a_row():
    gathered, _ = ranges.gather([done(place, bytes(batches.SHARES_MAX_BYTES)) for place in range(40)])
    assert [run.jobs for run in gathered] == [16, 16, 8]


def test_gathering_loses_no_outcome_and_keeps_the_order_of_a_job_that_is_named_twice():
    rng = random.Random(4)
    for _ in range(500):
        ends = [
            rng.choice(
                (
                    Completed(named(place, assignment=assignment), rng.randint(1, 4)),
                    done(place, b"r", assignment=assignment),
                    done(place)._replace(kind=OutcomeKind.RETRY),
                )
            )
            for place, assignment in ((rng.randrange(16), rng.choice((3, 3, 4))) for _ in range(rng.randint(0, 5)))
        ]
        gathered, others = ranges.gather(ends)
        each = outcomes_in(ends)
        assert Counter([*(one for run in gathered for one in run.each()), *others]) == Counter(each)
        if len({one.held.ref for one in each}) < len(each):
            assert (gathered, others) == ([], each)


# Assignments ----------------------------------------------------------------------------------------------------------


def test_assignment_is_the_sequence_of_its_jobs():
    jobs = [taken(place) for place in range(254, 259)]
    (assignment,) = assignments.ranges_of(jobs)
    assert (assignment.each(), assignment.tokens.each()) == (jobs, [one.token for one in jobs])
    for start, stop in combinations(range(6), 2):
        assert assignment.part(start, stop).each() == jobs[start:stop]
    both = TakenJobs([assignment, AssignedRange.of(taken(1, id="own"))])
    assert (both, both[4], both[-1].id) == ((*jobs, taken(1, id="own")), jobs[4], "own")
    assert assignments.body_bytes(both.ranges) == 16


def test_differing_jobs_share_no_assignment():
    for own in (
        {"ref": 5},
        {"id": named(2).id},
        {"id": "own"},
        {"token": Token(3, named(1).token.seq)},
        {"due_ms": 9},
        {"body": SEALED},
        {"name": "app.other"},
    ):
        jobs = [taken(0), taken(1, **own)]
        assert assignments.ranges_of(jobs) == list(map(AssignedRange.of, jobs)), own
    assert len(assignments.ranges_of([taken(place, token=Token(2, 4_095 + place)) for place in (0, 1)])) == 2


def test_jobs_that_ran_before_share_no_assignment():
    for own in (
        {"attempt": 2},
        {"losses": 1},
        {"doubts": 1},
        {"at_most_once": True},
        {"error": b"e"},
        {"step": Step.FAILED_HOOK},
    ):
        assert len(assignments.ranges_of([taken(0, **own), taken(1, **own)])) == 2, own
