"""A host whose process may open few files, and that is to have many slots; prints the outcome as JSON."""

from __future__ import annotations

import json
import resource
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

from executor_kit import lines, running


def main() -> None:
    soft, hard, slots = map(int, sys.argv[1:4])
    path = Path(sys.argv[4])
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    with running("process", slots=slots) as rig:
        rig.recorder.wait(
            lambda recorder: recorder.of("child.refused") or len(recorder.of("child.started")) == slots,
            "all worker processes",
        )
        for _ in range(2):  # the second one in a new worker process
            died = rig.run("exits_hard", status=1)
        end = rig.run("soft_limit", path=str(path), of="RLIMIT_NOFILE")
        with ExitStack() as spare:  # as a store's connections would be
            for _ in range(8):
                spare.enter_context(Path(__file__).open())
        polled = threading.Event()
        for operation in [*[rig.pool.processes.tend] * 50, polled.set]:
            rig.host.io_loop.call(operation)
        polled.wait()
        plans = sum(timer.call is not None for _, _, timer in list(rig.host.io_loop._timers))
    refusals = [event.fields["reason"] for event in rig.recorder.of("child.refused")]
    came = {"kinds": [died.kind, end.kind], "limit": lines(path), "refusals": refusals, "few_plans": plans < 20}
    sys.stdout.write(json.dumps(came))


main()
