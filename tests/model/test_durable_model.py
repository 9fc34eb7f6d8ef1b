"""Random durable programs agree with the reference model in memory. tests/README.md says how to run more of them."""

from __future__ import annotations

import ast
import os
import sys
from pathlib import Path

import pytest
from durable_checks import (
    FIRST_SEED,
    check,
    differences_at_writes,
    differences_in_memory,
    disturbed_variants,
    model_of,
    restarted_models,
    shrunk,
)
from durable_model import RUNNING, Model
from durable_programs import (
    JOB_ATTEMPTS,
    Child,
    Compensate,
    Except,
    Job,
    Point,
    Program,
    Raise,
    Receive,
    Sleep,
    Statement,
    Step,
    parts_of,
)
from durable_source import source_of

QUICK = 100
PROGRAMS = int(os.environ.get("MODEL_PROGRAMS", "1000"))
EXHAUSTIVE = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("MODEL_EXHAUSTIVE_PROGRAMS", "10")))


@pytest.mark.parametrize(
    "offset", [pytest.param(offset, marks=[pytest.mark.slow] * bool(offset)) for offset in range(0, PROGRAMS, QUICK)]
)
def test_random_programs_agree_with_the_model(offset):
    for seed in range(FIRST_SEED + offset, FIRST_SEED + min(offset + QUICK, PROGRAMS)):
        check(seed, model_of(seed))


@pytest.mark.parametrize(
    "offset",
    [pytest.param(offset, marks=[pytest.mark.slow] * bool(offset)) for offset in range(0, PROGRAMS // 2, QUICK // 4)],
)
def test_forks_and_reruns_agree_with_the_model(offset):
    for seed in range(FIRST_SEED + offset, FIRST_SEED + offset + QUICK // 4):
        for model in restarted_models(seed):
            check(seed, model)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", EXHAUSTIVE)
def test_a_program_agrees_under_each_disturbance_at_each_point(seed):
    undisturbed = model_of(seed, disturbances=[0])
    for action, point in disturbed_variants(undisturbed):
        if (model := Model(undisturbed.program.disturbed(action, point))).is_determined:
            check(seed, model)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", EXHAUSTIVE)
def test_a_program_agrees_when_a_node_or_the_leader_is_lost_at_each_write(seed):
    check(seed, model_of(seed, disturbances=[0]), differences_at_writes)


@pytest.mark.parametrize("transaction", [False, True])
def test_a_step_that_swallows_an_asyncio_timeout_takes_the_same_branch_in_a_replay(transaction):
    step = Step("debit", 1, "wait_for", 1, transaction=transaction, swallows=True, function="async")
    body = Except("pay", (step,), (Step("invoice"),)), Sleep("nap")
    assert differences_in_memory(Model(Program(Job("main", body, is_async=True)))) == []


def test_a_new_wait_before_an_earlier_attempts_last_one_does_not_restart_the_attempts():
    skipped_at_first = Except("lookup", (Raise("miss", times=1), Sleep("early")))
    model = Model(Program(Job("main", (skipped_at_first, Sleep("late"), Raise("fail")))))
    assert model.effects["main"].count("hook rolls back") == JOB_ATTEMPTS
    assert differences_in_memory(model) == []


def test_a_retry_of_all_skips_a_compensated_child_that_a_fork_has_kept():
    child = Job("child", (Compensate("refund"), Raise("decline", permanent=True)))
    body = Except("order", (Child("child", child),)), Step("notify"), Raise("fail", permanent=True)
    model = Model(Program(Job("main", body)).disturbed("fork", Point("main", "settled")))
    assert model.operations == ["fork"]
    assert differences_in_memory(model) == []


def test_a_repeated_name_is_refused_in_the_handler_of_a_snooze_too():
    handler = Except("pay", (Step("debit", 1, "snooze"),), (Receive("again", event="approved"),), catches_stop=True)
    model = Model(Program(Job("main", (Receive("first", event="approved"), handler))))
    assert model.main.state == "failed"
    assert differences_in_memory(model) == []


def test_the_quick_programs_have_each_statement_and_disturbance():
    programs = tuple(model_of(seed).program for seed in range(QUICK))
    assert set(map(type, parts_of(programs))) >= set(Statement.__subclasses__())
    assert {one.action for program in programs for one in program.disturbances} == {*RUNNING, "wake"}


def test_shrinking_leaves_only_what_causes_the_difference():
    def differences_of(model):
        return [part for part in parts_of(model.program) if isinstance(part, Compensate)]

    model = next(one for one in map(model_of, range(QUICK)) if Compensate in map(type, one.program.main.body[1:]))
    small, (cause,) = shrunk(model, [], differences_of)
    assert (small.program.main.body, small.program.disturbances) == ((cause,), ())
    assert source_of(small.program).startswith("def main(job, run):\n    job.compensate(")


@pytest.mark.parametrize("module", ["durable_model", "durable_programs"])
def test_the_model_imports_nothing_of_the_engine(module):
    nodes = list(ast.walk(ast.parse(Path(__file__).with_name(f"{module}.py").read_text())))
    imported = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    imported |= {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    assert imported - sys.stdlib_module_names <= {"durable_programs"}
