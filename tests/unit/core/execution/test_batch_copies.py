"""The copies of a batch's results."""

import sys

from callboard.core.execution.batch_copies import copy_buffers


def test_a_result_deeper_than_the_stack_is_copied_at_its_top():
    result = [1.0]
    for _ in range(sys.getrecursionlimit()):
        result = [result, bytearray(b"a")]
    copied = copy_buffers(result, kept=())
    result[1][0] = ord("b")
    assert copied[1] == b"a"
