"""A node whose process may open few files: each worker process takes five."""

from __future__ import annotations

import errno
import json
import os
import resource
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from executor_kit import DEADLINE_S, running
from kit import eventually

from callboard.backends.executors.hosts import fork_host
from callboard.backends.executors.pools import processes
from callboard.core.execution.runs import EndKind

PROGRAM = Path(__file__).with_name("executor_files_program.py")


def outcome(path, soft, hard, slots):
    """Return the output of a host whose process has these limits."""
    arguments = [str(number) for number in (soft, hard, slots)]
    output = subprocess.check_output([sys.executable, str(PROGRAM), *arguments, str(path)], timeout=2 * DEADLINE_S)
    return json.loads(output)


@pytest.mark.slow
def test_a_low_soft_limit_is_raised_for_the_node_and_kept_for_its_jobs(tmp_path):
    """Code that a job calls may use select(), which knows no descriptor beyond 1,023."""
    came = outcome(tmp_path / "limit", 80, 1_000, slots=30)
    assert came["kinds"] == [EndKind.CHILD_DIED, EndKind.COMPLETED]
    assert (came["limit"], came["refusals"]) == (["80"], [])


@pytest.mark.slow
def test_a_node_that_can_have_no_more_files_says_so_and_works_with_the_processes_that_it_has(tmp_path):
    came = outcome(tmp_path / "limit", 100, 100, slots=30)
    assert came["kinds"] == [EndKind.CHILD_DIED, EndKind.COMPLETED]
    (refusal,) = came["refusals"]
    assert "this process may open 100 files" in refusal
    assert came["few_plans"]  # to ask again: one, however often it was checked


@pytest.mark.ci
def test_a_process_whose_pidfd_found_no_room_is_a_process_all_the_same():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with running("process", slots=1) as rig:
        workers = rig.pool.processes

        def fork_another():
            workers.slots = 2
            workers.tend()
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))  # before the fork server answers

        try:
            rig.recorder.wait(lambda output: output.of("child.started"), "the first worker process")
            rig.host.io_loop.call(fork_another)
            rig.recorder.wait(lambda output: len(output.of("child.started")) == 2, "the second worker process")
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        assert [link.pidfd >= 0 for link in workers.links] == [True, False]


@pytest.fixture
def crowded(monkeypatch):
    """A pool that is to have so many processes, on a system that has room for three; it retries after each pause."""

    @contextmanager
    def pool(pause_s, slots=9, **options):
        monkeypatch.setattr(processes, "_CRASH_BASE_S", pause_s)
        monkeypatch.setattr(processes, "_CRASH_MAX_S", pause_s)
        with running("process", slots=3, **options) as rig:
            rig.recorder.wait(lambda output: len(output.of("child.started")) == 3, "three worker processes")
            open_files = fork_host.open_files

            def open_or_refuse():
                if len(rig.pool.processes.links) < 3:
                    return open_files()
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

            monkeypatch.setattr(fork_host, "open_files", open_or_refuse)
            rig.pool.resize(slots)
            rig.recorder.wait(lambda output: slots == 3 or output.of("child.refused"), "no more worker processes")
            yield rig

    return pool


def test_where_no_more_processes_can_be_made_those_that_die_are_replaced_at_once(crowded):
    """And the pool asks for as many jobs as it has worker processes."""
    with crowded(pause_s=1e6) as rig:
        for started in range(4, 8):
            assert rig.pool.capacity(0) == 3
            rig.run("exits_hard", status=1)
            rig.recorder.wait(lambda output, n=started: len(output.of("child.started")) == n, "the next worker process")


@pytest.mark.ci
@pytest.mark.parametrize("slots", [3, 9])
def test_where_no_more_processes_can_be_made_old_ones_make_room_for_new_ones(crowded, slots):
    with crowded(pause_s=0.01, slots=slots, recycle_jobs=2) as rig:

        def one_more():  # an old worker process goes on taking jobs until it may go
            rig.run("nothing")
            return len(rig.recorder.of("child.recycled")) > 2

        eventually(one_more, DEADLINE_S, "old worker processes are replaced")
        assert len(rig.recorder.of("child.refused")) == (slots > 3), "it is logged once, where slots are missing"
