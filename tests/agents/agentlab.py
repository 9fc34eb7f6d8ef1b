"""A pytest plugin for the cases in this folder: a job in a queue for tests, with its stream and its approvals."""

from contextlib import suppress
from importlib import import_module

import pytest
from durablekit import Lab, open_lab

import callboard
from callboard.testing.event_loops import wait_for


def values_of(queue, job_id):
    """Return what a reader who obeys rollbacks has by now."""
    kept = []
    with suppress(callboard.ResultTimeout):
        for piece in queue.stream(job_id, timeout=0):
            kept = [one for one in kept if one.step != piece.step] if piece.rollback else [*kept, piece]
    return [piece.value for piece in kept]


class AgentLab(Lab):
    def start(self, function, **options):
        return super().start(function, **{"timeout": 600} | options)

    def twice(self, function, **options):
        """Start a job that sleeps after this coroutine function, so that its result is that of a replay."""

        async def job():
            result = await function()
            await callboard.current_job().asleep("replay", 5)
            return result

        return self.start(job, **options)

    @property
    def values(self):
        return values_of(self.queue, self.id)

    @property
    def text(self):
        return "".join(value.get("text", "") for value in self.values)

    @property
    def questions(self):
        answered = {value.get("answered") for value in self.values}
        return [value for value in self.values if "approve" in value and value["approve"] not in answered]

    def answer(self, answers):
        for question, answer in zip(self.questions, answers, strict=True):
            assert self.queue.send(self.id, question["approve"], answer)
        return self.work()

    def refused(self, words):
        with pytest.raises(callboard.JobFailed, match=words):
            self.finish()

    def look_up(self, order: int) -> str:
        return self.do(f"look_up {order}")

    async def refund(self, order: int) -> str:
        return self.do(f"refund {order}")


@pytest.fixture(params=["chat", "responses"])
def provider(request):
    with import_module("mock_provider").Provider(request.param) as server:
        yield server
        wait_for(server.client.close())
        server.shutdown()


@pytest.fixture(params=["Pydantic", "OpenAI"])
def real(request, provider):
    return getattr(import_module("real_agents"), request.param)(provider)


@pytest.fixture
def lab():
    with open_lab() as plain:
        yield AgentLab(plain.queue, plain.clock)
