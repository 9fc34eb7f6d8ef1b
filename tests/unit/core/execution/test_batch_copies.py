"""The copies of a batch's results."""

import sys

from callboard.core.execution.batch_copies import copy_result


def test_a_result_deeper_than_the_stack_is_copied_at_its_top():
    result = [1.0]
    for _ in range(sys.getrecursionlimit()):
        result = [result, bytearray(b"a")]
    copied = copy_result(result, kept=())
    result[1][0] = ord("b")
    assert copied[1] == b"a"


def test_a_result_that_contains_itself_keeps_its_links():
    tree = {"children": []}
    tree["children"].append({"parent": tree})
    copied = copy_result(tree, kept=())
    assert copied["children"][0]["parent"] is copied


def test_a_part_that_comes_twice_is_copied_once():
    part = {}
    first, second = copy_result([part, part], kept=())
    assert (first is second, first is part) == (True, False)
