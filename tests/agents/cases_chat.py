"""chat_history: long chats, and turns that do not finish."""

import pytest
from durablekit import as_job
from mock_provider import Failure
from pydantic_ai import Agent

import callboard
from callboard.pydantic_ai import CallboardDurability, chat_history

pytestmark = pytest.mark.parametrize(("provider", "real"), [("chat", "Pydantic")], indirect=True)
REFUND = [("refund", {"order": 7})]


@pytest.fixture
def chat(lab, real):
    """Return a function that makes a chat, which is a function that sends a message."""

    def chat(*turns, max_bytes=200_000):
        def broken(_context):
            raise ConnectionError

        def close(_context):
            return "closed"

        async def answer(text):
            with chat_history(max_bytes) as history:
                return (await agent.run(text, message_history=history)).output

        def send(text):
            lab.id = lab.queue.push(job.bind(text))
            return lab.work()

        agent = Agent(
            real.model(*turns),
            name="support",
            system_prompt="Be kind",
            capabilities=[CallboardDurability()],
            tools=[lab.refund, real.tool(broken), real.tool(close, approval=True)],
        )
        job = as_job(answer, serial="chat", strict=True)
        return send

    return chat


def test_thousand_turns_keep_the_latest_and_the_system_prompt(chat, lab, provider):
    send = chat(*[REFUND, "Done"] * 10, max_bytes=7_000)
    for turn in range(1_000):
        assert send(f"message {turn}. {'x' * 600}") == ["completed"]
        request = provider.requests[-1]
        assert (request.count("Be kind"), request.count(f"message {max(0, turn - 1)}.")) == (1, 1)
    assert len(lab.queue.state("chat")["history"]) < 14_000


def test_turn_larger_than_the_state_is_shortened(chat, provider):
    send = chat("Yes")
    assert send("log " * 150_000) == send("And?") == ["completed"]
    assert "(the rest is cut)" in provider.requests[-1]


@pytest.mark.parametrize("ending", [Failure(400), Failure(503), [("broken", {})], [("close", {})]], ids=str)
def test_next_turn_knows_the_refund_of_a_failed_or_cancelled_one(chat, lab, provider, ending):
    send = chat("Hello", REFUND, ending, "It is paid")
    send("Hi")
    if send("Money back")[-1] == "asleep":
        lab.queue.cancel(lab.id)
    assert lab.queue.job(lab.id).state in ("failed", "cancelled")
    send("And?")
    assert (lab.finish(), lab.did) == ("It is paid", ["refund 7"])
    assert [provider.requests[-1].count(one) for one in ("Hello", "Money back", "refund 7")] == [1, 1, 1]


def test_turn_that_resumes_is_in_the_history_once(chat, lab, provider):
    send = chat(REFUND, [("close", {})], ["Done", Failure(400)].pop, "Bye")
    send("Money back")
    assert lab.answer([True]) == ["failed"]
    lab.queue.failed.retry(lab.id)
    assert lab.finish() == "Done"
    send("Thanks")
    assert [provider.requests[-1].count(one) for one in ("Money back", "refund 7", "without an answer")] == [1, 1, 0]


def test_refused_message_is_not_sent_again(chat, provider):
    send = chat(Failure(400), "Hello")
    assert send("poison") + send("Hi") == ["failed", "completed"]
    assert "poison" not in provider.requests[-1]


@pytest.mark.usefixtures("real")
def test_limit_beyond_the_state_is_refused():
    with pytest.raises(callboard.InvalidArgument, match="max_bytes"), chat_history(1 << 20):
        pass
