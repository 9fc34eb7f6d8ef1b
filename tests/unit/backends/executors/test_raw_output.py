"""Markers in a pipe decide whose lines follow, wherever a read ends."""

import os
from types import SimpleNamespace

from callboard.backends.clock import SystemClock
from callboard.backends.executors.worker_process.raw_output import RawOutput

DATA = b"nobody's long line\0a7 1 2 1 mine\none\n\0a8 1 3 1 x\ntwo\0a7 \nnobody's\n"


def test_marker_is_found_across_reads_and_a_forged_one_is_text():
    def owned(cut):
        seen, (ours, theirs) = [], os.pipe()
        output = RawOutput(
            ours,
            SimpleNamespace(watch=lambda *_: None),
            SystemClock(),
            200,
            20,
            lambda lines, _: seen.extend((output.owner.fields.get("of_job"), line) for line in lines),
        )
        output.marker = b"\0a7 "
        for part in (DATA[:cut], DATA[cut:]):
            os.write(theirs, part)
            output.read()
        os.close(theirs)
        output.close()
        return tuple(seen)

    assert {owned(cut) for cut in range(len(DATA))} == {
        ((None, "nobody's long line"), ("mine", "one"), ("mine", "\0a8 1 3 1 x"), ("mine", "two"), (None, "nobody's"))
    }
