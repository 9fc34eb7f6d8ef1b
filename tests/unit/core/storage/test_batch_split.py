"""core/storage/batches.py: where the jobs of a push are cut into batches."""

from __future__ import annotations

from itertools import accumulate, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES, SHARES_MAX_BYTES, cut_into_batches
from callboard.core.storage.ids import BATCH_SPAN

FULL = JOB_BATCH_MAX_BYTES // SHARES_MAX_BYTES


@pytest.mark.parametrize(
    ("kinds", "batches"),
    [
        ([], []),
        (["a"], [1]),
        ("aaa", [3]),
        ("aabbba", [2, 3, 1]),
        ("abab", [1, 1, 1, 1]),
        (["a", "a", None, None, "a", "a"], [2, 1, 1, 2]),
    ],
)
def test_only_neighbours_of_one_kind_share_a_batch(kinds, batches):
    assert cut_into_batches(kinds, [10] * len(kinds)) == batches


@pytest.mark.parametrize(
    ("sizes_bytes", "batches"),
    [
        ([1, SHARES_MAX_BYTES, 1], [3]),
        ([1, 1, SHARES_MAX_BYTES + 1, 0, 0], [2, 1, 2]),
        ([SHARES_MAX_BYTES] * FULL, [FULL]),
        ([SHARES_MAX_BYTES] * FULL + [1], [FULL, 1]),
        ([SHARES_MAX_BYTES] * (2 * FULL + 2), [FULL, FULL, 2]),
        ([1] * BATCH_SPAN, [BATCH_SPAN]),
        ([1] * (BATCH_SPAN + 2), [BATCH_SPAN, 2]),
    ],
)
def test_a_batch_is_as_full_as_it_may_be(sizes_bytes, batches):
    assert cut_into_batches("a" * len(sizes_bytes), sizes_bytes) == batches


@pytest.mark.ci
@given(
    st.lists(st.tuples(st.sampled_from(["a", "b", None]), st.integers(0, SHARES_MAX_BYTES + 50), st.integers(1, 20)))
)
def test_each_job_is_in_one_batch_that_keeps_the_bounds(runs):
    kinds = [kind for kind, _, jobs in runs for _ in range(jobs)]
    sizes_bytes = [size_bytes for _, size_bytes, jobs in runs for _ in range(jobs)]
    batches = cut_into_batches(kinds, sizes_bytes)
    assert sum(batches) == len(kinds)
    for first, till in pairwise([0, *accumulate(batches)]):
        assert first < till
        if till - first > 1:
            assert set(kinds[first:till]) in ({"a"}, {"b"})
            assert max(sizes_bytes[first:till]) <= SHARES_MAX_BYTES
            assert sum(sizes_bytes[first:till]) <= JOB_BATCH_MAX_BYTES
