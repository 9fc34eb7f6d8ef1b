"""Modules can still be imported by their former paths."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

import callboard
from callboard.actors.leader import admission as leader_admission
from callboard.celery.exception_data import from_data
from callboard.core import ports
from callboard.core.durable import history
from callboard.core.execution import run_entries
from callboard.core.limits import admission
from callboard.core.records import AdmissionView
from callboard.core.scheduling import stored_cron
from callboard.core.workflows import stored_plans
from callboard.moved_modules import MovedModules, moves

PROGRAM = """
from callboard.core.defining.hooks import Push
from callboard.core.watching import health
from callboard.jobviews import JobView
import callboard
assert (Push, health.QueueStats, JobView) == (callboard.Push, callboard.QueueStats, callboard.JobView)
from callboard.core.notes.values import KvEntry, Note
assert Note is KvEntry
from callboard.core.kv import runs
assert (runs.STATE, runs.page_id("a", 1)) == ("state", "a 1")
"""


def exists(module):
    path = Path(callboard.__file__).parents[1].joinpath(*module.split("."))
    return path.with_suffix(".py").is_file() or (path / "__init__.py").is_file()


def test_an_old_path_gives_the_same_classes_and_warns_at_the_import():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True, timeout=60)
    assert "<string>:4: DeprecationWarning: callboard.jobviews has moved to callboard.reads.jobs" in done.stderr


def test_each_old_path_is_free_and_leads_to_a_module():
    assert [old for old, (new, _) in moves().items() if exists(old) or not exists(new)] == []


@pytest.mark.filterwarnings("ignore:callboard.* has moved to:DeprecationWarning")
@pytest.mark.linux  # it imports the fork host too
def test_each_renamed_name_of_an_old_path_exists():
    for old, (_, names) in moves().items():
        if names and not old.startswith("callboard.django"):  # those need Django's settings
            alias = ModuleType(old)
            MovedModules().exec_module(alias)
            assert vars(alias).keys() >= names.keys()


def test_names_that_moved_to_another_floor_are_still_in_their_old_modules():
    assert ports.FlowStore is stored_plans.FlowStore
    assert run_entries.load_history is history.load_history
    assert stored_cron.WRITTEN == "cron"
    assert not hasattr(ports, "NoSuchStore")


def test_names_that_admission_had_before_its_split_still_work():
    assert (admission.UNSURVEYED_MAX, leader_admission.SLOTS_S, leader_admission.READ_MAX) == (4, 5.0, 2_000)
    state = admission.Admission(AdmissionView((), {}, ()))
    assert [name for name in admission._MOVED_TO_PARTS if not hasattr(state, name)] == []
    assert (state.wants(0, {}), state.admit([], 0), state.idle()) == ([], [], [])
    control = leader_admission.AdmissionControl(None)
    assert control.release_keys == control.update_holders


def test_an_unknown_module_is_still_missing():
    with pytest.raises(ModuleNotFoundError):
        import callboard.nothing  # noqa: F401, PLC0415


def test_a_time_limit_that_an_earlier_version_stored_for_a_celery_task_keeps_its_class():
    stored = {"exc_type": "TimeLimitExceeded", "exc_module": "callboard.celery.timelimits", "exc_message": [5]}
    assert isinstance(from_data(stored), callboard.TimeLimitExceeded)
