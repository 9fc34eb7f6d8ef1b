"""Behaviour of both adapters. tests/integration/durable/test_agents.py runs the files of this folder."""

import asyncio
from functools import partial
from importlib import import_module

import pytest
from durablekit import as_job

import callboard
from callboard import testing
from callboard.backends.durable.job_steps import steps_of_run

LOOK_UP, REFUND = ("look_up", {"order": 7}), ("refund", {"order": 7})


@pytest.fixture(params=["pydantic", "openai"])
def library(request):
    return import_module(f"scripted_{request.param}")


@pytest.fixture
def scripted(library, lab):
    return partial(library.Scripted, lab.do, tools=[lab.look_up], guarded=[lab.refund])


@pytest.mark.parametrize("sync", [False, True])
def test_the_job_sleeps_for_an_approval_and_repeats_no_call(lab, scripted, sync):
    agent = scripted([LOOK_UP, REFUND], "Done: {results}")
    outcomes = lab.start(lambda: agent.run_sync("go")) if sync else lab.twice(agent.run)
    assert len(outcomes) == 1
    assert lab.queue.job(lab.id).state == "delayed"
    assert [(one["tool"], one["args"]) for one in lab.questions] == [REFUND]
    assert lab.did == ["model go 1", "look_up 7"]
    lab.answer([True])
    assert lab.finish() == lab.text == "Done: look_up 7, refund 7"
    assert lab.did == ["model go 1", "look_up 7", "refund 7", "model go 2"]
    assert [one["approved"] for one in lab.values if "answered" in one] == [True]


def test_a_fork_from_a_tool_keeps_its_approval(lab, scripted):
    lab.twice(scripted([LOOK_UP, REFUND], "Done: {results}").run)
    lab.answer([True])
    result, calls = lab.finish(), len(lab.did)
    tool = [step.name for step in lab.queue.steps(lab.id).values() if step.kind == "tool"][-1]
    lab.id = lab.queue.fork(lab.id, tool)
    assert (lab.finish(), lab.did[calls:]) == (result, ["refund 7", "model go 2"])


def test_a_fork_from_the_first_step_takes_a_new_prompt(lab, scripted):
    agent, prompts = scripted("Done"), ["go"]
    lab.twice(lambda: agent.run(prompts[-1]))
    lab.finish()
    prompts.append("stop")
    lab.id = lab.queue.fork(lab.id, next(iter(lab.queue.steps(lab.id))))
    assert (lab.finish(), lab.did) == ("Done", ["model go 1", "model stop 1"])


def test_all_calls_are_asked_at_once_and_only_true_approves(lab, scripted, library):
    lab.twice(scripted([("refund", {"order": n}) for n in range(4)], "{results}").run)
    lab.answer([False, True, "no", 1])
    assert lab.finish() == ", ".join([library.DENIED] * 3 + ["refund 1"])


def test_a_call_is_listed_with_its_arguments_and_the_model_gets_the_reason_of_a_denial(lab, scripted):
    lab.twice(scripted([REFUND], "{results}").run)
    (approval,) = lab.queue.approvals()
    assert approval.summary == "refund (order: 7)"
    lab.queue.answer(approval, value=False, reason="it was paid before")
    assert lab.finish() == "The tool call was denied: it was paid before"


def test_an_approval_holds_for_one_call_of_one_job(lab, scripted, library):
    agent, events = scripted([REFUND], [REFUND], "{results}", approval_timeout=60), set()
    for _ in range(2):
        lab.twice(agent.run)
        lab.answer([True])
        assert lab.finish() == f"{library.DENIED}, refund 7", "the second call is denied by the timeout"
        events |= {one["approve"] for one in lab.values if "approve" in one}
    assert len(events) == 4


def test_a_failed_tool_is_tried_again_and_the_one_beside_it_keeps_its_result(lab, scripted):
    second_is_done = asyncio.Event()

    async def fetch(page: int) -> str:
        if page == 1:
            await second_is_done.wait()
        second_is_done.set()
        return lab.do(f"fetch {page}", fails=page == 1)

    agent = scripted([("fetch", {"page": 1}), ("fetch", {"page": 2})], "{results}", tools=[fetch])
    lab.twice(agent.run)
    assert lab.finish() == "fetch 1, fetch 2"
    assert lab.did == ["model go 1", "fetch 2", "fetch 1", "fetch 1", "model go 2"]


@pytest.mark.parametrize("model_step", [None, {"retry_after": 0}, {"retry_after": 30}])
def test_half_an_answer_is_rolled_back(lab, library, model_step):
    agent = library.Scripted(partial(lab.do, fails=1), "One two three", model_step=model_step)
    lab.twice(agent.run, max_attempts=1 if model_step else 2)
    assert lab.finish() == lab.text == "One two three"
    assert lab.did == ["model go 1"] * 2
    assert sum(piece.rollback for piece in lab.queue.stream(lab.id)) == 1


def test_a_caught_failure_of_the_model_stays_caught(lab, library):
    agent = library.Scripted(partial(lab.do, fails=1), "late")

    async def job():
        try:
            return await agent.run()
        except ConnectionError:
            return "fallback"

    lab.twice(job)
    assert (lab.finish(), lab.did) == ("fallback", ["model go 1"])


def test_runs_side_by_side_keep_their_answers_in_any_order(lab, scripted):
    agent, prompts = scripted([REFUND], "for {prompt}"), ["ada", "ada", "bob"]

    async def job():
        prompts.append(prompts.pop(0))
        return sorted(map(list, zip(prompts, await asyncio.gather(*map(agent.run, prompts)), strict=True)))

    lab.twice(job)
    lab.answer([True] * 3)
    assert lab.finish() == [["ada", "for ada"], ["ada", "for ada"], ["bob", "for bob"]]
    assert len(lab.did) == 9


@pytest.mark.parametrize("is_known", [True, False])
def test_runs_with_one_prompt_are_told_apart_by_their_context(lab, scripted, is_known):
    agent, names = scripted("answer"), []

    async def job():
        for customer in ["south" if is_known else "east"] if names else ["north", "south"]:
            before = set(steps_of_run(callboard.current_job()).names)
            await agent.run(deps={"customer": customer, "database": object()})
            names.append(min(steps_of_run(callboard.current_job()).names - before))

    lab.twice(job)
    lab.finish()
    assert (names, len(lab.did)) == (["support.1", "support.2", "support.2" if is_known else "support.1"], 2)
    assert [one.code for one in lab.queue.job(lab.id).warnings] == ([] if is_known else ["arguments_changed"])


def test_another_prompt_gets_stored_answers_only_by_name(lab, scripted):
    agent, prompts, named = scripted("for {prompt}"), ["ada", "bob", "bob"], {}
    lab.twice(lambda: agent.run(prompts.pop(0), **named))
    lab.refused(r"'support\.1' had another prompt")
    named["run_name"] = "support.1"
    lab.queue.failed.retry(lab.id)
    assert (lab.finish(), lab.did) == ("for ada", ["model ada 1"])


def test_an_agent_within_a_tool_has_its_own_steps_and_emits_no_text(lab, scripted):
    inner = scripted([LOOK_UP], "inner {prompt}")

    async def ask(who: str) -> str:
        return lab.do(await inner.run(who), fails=who == "bob")

    lab.twice(scripted([("ask", {"who": "ada"})], [("ask", {"who": "bob"})], "{results}", tools=[ask]).run)
    assert lab.finish() == lab.text == "inner ada, inner bob"
    assert (lab.did.count("inner bob"), lab.did.count("model bob 2"), lab.did.count("look_up 7")) == (2, 1, 2)


def test_an_approval_within_a_step_is_refused_before_anybody_is_asked(lab, scripted):
    lab.twice(lambda: callboard.current_job().astep("all", scripted([REFUND]).run))
    lab.refused("'refund' needs approval within the step 'all'")
    assert lab.questions == []


def test_large_texts_arguments_and_names_fit(lab, scripted):
    def post(text: str) -> int:
        return len(text) ** 5

    agent = scripted([("post", {"text": "€" * 100_000})], "€" * 100_000 + "{results}", guarded=[post])
    lab.twice(partial(agent.run, run_name="n" * 300))
    assert lab.questions[0]["cut"]
    assert lab.queue.approvals()[0].question == "post (its arguments are shortened here)"
    lab.answer([True])
    assert lab.finish() == lab.text == "€" * 100_000 + str(10**25)


def test_replay_check_accepts_an_agent(lab, scripted):
    async def job():
        return await scripted([LOOK_UP, LOOK_UP], "done").run()

    lab.queue.push(as_job(job, strict=True).bind())
    assert testing.drain(lab.queue, check_replay=True).assert_no_failures().completed


def test_without_streaming_nothing_is_emitted(lab, scripted):
    lab.twice(scripted([LOOK_UP], "{results}", stream=False).run)
    assert (lab.finish(), lab.values, len(lab.did)) == ("look_up 7", [], 3)


def test_outside_a_job_the_agent_runs_as_usual(scripted):
    agent = scripted([LOOK_UP], "{results}")
    assert agent.run_sync() == asyncio.run(agent.run()) == "look_up 7"


@pytest.mark.parametrize("options", [{"approval_timeout": "soon"}, {"model_step": {"attempts": 3}}])
def test_a_wrong_option_is_named(scripted, options):
    with pytest.raises(callboard.QueueError, match=r"approval_timeout|attempts"):
        scripted("never", **options).run_sync()
