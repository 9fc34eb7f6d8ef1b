"""Results reach the node on every executor; an unstorable one is explained and fails no job."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import lasting_hosts

from callboard.core.errors import ResultLost
from callboard.core.execution.result import decode_result, is_lost
from callboard.core.execution.runs import EndKind
from callboard.core.records import Step

APP = str(Path(__file__).with_name("executor_result_app.py"))
PLAIN = {"a": [1, "two"]}


hosts = lasting_hosts(app=(APP,), kill_grace_s=0.5, replace_grace_s=0.5)


@pytest.fixture(params=["process", "thread", "asyncio"])
def rig(hosts, request):
    with hosts.running(request.param) as made:
        yield made


@pytest.mark.parametrize("name", ["returns", "returns_async", "Returns"])
def test_result_arrives_with_the_outcome(rig, name):
    end = rig.run(name, what="plain")
    assert end.kind is EndKind.COMPLETED
    assert decode_result(end.result) == PLAIN
    assert rig.run(name, what="none").result is None


@pytest.mark.ci
@pytest.mark.parametrize(
    ("what", "why"),
    [
        ("object", "Unserialisable"),
        ("keys", "keys of a dict must be strings"),
        ("odd", "RuntimeError: no items"),
    ],
)
@pytest.mark.parametrize("name", ["returns", "returns_async"])
def test_unstorable_result_is_explained_and_fails_no_job(rig, name, what, why):
    token = rig.start(name, what=what)
    end = rig.end(token)
    assert end.kind is EndKind.COMPLETED
    assert is_lost(end.result)
    with pytest.raises(ResultLost, match=why):
        decode_result(end.result)
    rig.recorder.wait(lambda recorder: recorder.of("job.result_lost"), "the event")
    (event,) = rig.recorder.of("job.result_lost")
    assert event.token == token
    assert why in event.fields["error"]


def test_nothing_is_kept_where_nobody_wants_it(rig):
    (token,) = rig.submit(rig.job("returns", what="plain")._replace(keeps_result=False))
    end = rig.end(token)
    assert (end.kind, end.result) == (EndKind.COMPLETED, None)


def test_return_value_of_a_failed_hook_is_discarded(rig):
    end = rig.run("Returns", what="plain", step=Step.FAILED_HOOK, error=b"")
    assert (end.kind, end.result) == (EndKind.COMPLETED, None)


@pytest.mark.ci
def test_a_time_limit_holds_while_a_result_is_encoded(rig):
    assert rig.run("returns", what="slow", timeout_s=0.2).kind is EndKind.TIMED_OUT
    assert decode_result(rig.run("returns", what="plain").result) == PLAIN
