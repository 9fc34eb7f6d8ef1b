"""Options from a constructor or `using`: where they hold, where they are refused, and what a running job reads."""

from __future__ import annotations

import asyncio
import copy
import dataclasses
from datetime import UTC, datetime, timedelta

import pytest

import callboard
from callboard import InvalidArgument, testing
from callboard.client.push_messages import send_jobs
from callboard.core.definitions import instance_options
from callboard.core.definitions.hooks import hooks
from callboard.core.storage.ids import COUNTS

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
OWN = {"queue": "emails", "priority": 7, "max_attempts": 9, "tags": ["a{b}"], "headers": {"own": "1"}}


@callboard.job(queue="defined", timeout=11, tags=["number:{number}"])
def own_function(number: int) -> int:
    return number


class OwnClass(callboard.Job):
    number: int

    queue = "defined"
    timeout = 11
    tags = ("number:{number}",)

    def handle(self) -> int:
        return self.number


@pytest.fixture(autouse=True)
def queue():
    with testing.as_default(testing.memory_queue(cron=False)) as made:
        yield made


@pytest.fixture(params=["function", "class"])
def make(request):
    if request.param == "class":
        return lambda **options: OwnClass(1, **options)
    return lambda **options: own_function.using(**options).bind(1)


def pushed(queue):
    return [job for job in testing.pushed(queue) if job.name in {"own_function", "OwnClass"}]


def as_child(queue, job, **options):
    @callboard.job
    def own_parent() -> None:
        callboard.current_job().run("child", job)

    queue.push(own_parent.bind(), **options)
    for run in testing.drain(queue).runs:
        if isinstance(run.exception, InvalidArgument):
            raise run.exception


def by_cron(queue, job):
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(job, "* * * * *")
    queue.store.clock.advance(60)


ALONE = {
    "push": lambda queue, job: queue.push(job),
    "copy": lambda queue, job: queue.push(copy.copy(job)),
    "apush": lambda queue, job: asyncio.run(queue.apush(job)),
    "client": lambda _, job: callboard.Client().push(job),
    "message": lambda queue, job: send_jobs(queue, [job], lambda message: queue.store.push(message.jobs)),
}
AMONG_OTHERS = {
    "list": lambda queue, job: queue.push_many([job]),
    "generator": lambda queue, job: queue.push_many(iter([job])),
    "chain": lambda queue, job: queue.push(callboard.chain(job)),
    "group": lambda queue, job: queue.push(callboard.group([job])),
    "child": as_child,
    "cron": by_cron,
}
WAYS = ALONE | AMONG_OTHERS


@pytest.mark.parametrize("way", WAYS)
def test_options_hold_however_the_job_is_pushed(queue, make, way):
    WAYS[way](queue, make(**OWN))
    [job] = pushed(queue)
    assert (job.queue, job.priority, job.max_attempts, job.tags) == ("emails", 7, 9, ("a{b}",))
    assert (job.headers["own"], job.timeout_s, job.arguments) == ("1", 11, {"number": 1})


@pytest.mark.parametrize("way", ALONE)
def test_id_and_eta_hold_for_a_job_by_itself(queue, make, way):
    ALONE[way](queue, make(id="mine", eta=queue.store.clock.now() + timedelta(hours=1)))
    assert [(job.id, job.delay_s) for job in pushed(queue)] == [("mine", 3600)]


@pytest.mark.parametrize("way", AMONG_OTHERS)
@pytest.mark.parametrize(("name", "value"), [("id", "mine"), ("eta", datetime(2030, 1, 1, tzinfo=UTC))])
def test_id_and_eta_are_refused_elsewhere(queue, make, way, name, value):
    with pytest.raises(InvalidArgument, match=f"has {name}="):
        AMONG_OTHERS[way](queue, make(**{name: value}))
    assert not pushed(queue)


@pytest.mark.parametrize("way", ["chain", "child"])
def test_unique_is_refused_where_a_definitions_is(queue, make, way):
    with pytest.raises(InvalidArgument, match="unique"):
        WAYS[way](queue, make(unique="key"))


def test_the_push_wins_and_other_jobs_are_unaffected(queue, make):
    own = make(**OWN, id="own", eta=datetime(2030, 1, 1, tzinfo=UTC))
    queue.later(5, own, priority=0, id="pushed", headers={"push": "2"})
    queue.push(make(priority=1))
    queue.push(make())
    first, second, plain = pushed(queue)
    assert (first.id, first.delay_s, first.priority, first.queue) == ("pushed", 5, 0, "emails")
    assert first.headers == {"own": "1", "push": "2"}
    assert (second.priority, plain.priority, plain.queue, plain.tags) == (1, 0, "defined", ("number:1",))


def test_using_adds_to_an_earlier_one(queue):
    own_function.using(queue="emails", eta=datetime(2030, 1, 1, tzinfo=UTC)).using(delay=5).push(1)
    assert [(job.queue, job.delay_s) for job in pushed(queue)] == [("emails", 5)]


def test_equal_options_share_a_job_batch(queue, make):
    ids = queue.push_many(make(priority=number // 2, headers={"a": "b"}) for number in range(4))
    assert [job_id[12] for job_id in ids] == [COUNTS] * 4
    assert [queue.job(job_id).priority for job_id in ids] == [0, 0, 1, 1]


def test_a_hook_sees_the_jobs_queue_and_headers(queue, make, monkeypatch):
    monkeypatch.setattr(hooks, "around_push", type(hooks.around_push)())

    @callboard.around_push
    def stamp(push):
        push.headers["seen"] = push.queue + push.headers["own"]
        yield

    queue.push(make(**OWN))
    assert pushed(queue)[0].headers == {"own": "1", "seen": "emails1"}


def test_a_later_step_waits_for_its_jobs_delay(queue, make):
    queue.push(callboard.chain(make(), make(delay=60)))
    assert len(testing.drain(queue).completed) == 1
    queue.store.clock.advance(60)
    assert len(testing.drain(queue).completed) == 1
    with pytest.raises(InvalidArgument, match="different delays"):
        queue.push(callboard.chain(make(), [make(delay=60), make()]))


@pytest.mark.parametrize("shared", [(), ("flow",)])
def test_a_workflows_limit_adds_to_that_of_one_job(queue, make, shared):
    flow_id = queue.push(callboard.group([make(limit="own"), make()]), limit=shared)
    assert [sorted(job.keys) for job in pushed(queue)] == [[*shared, "own"], [*shared]]
    assert len(testing.drain(queue).completed) == 2
    assert queue.result(flow_id, timeout=0) == [1, 1]


def test_a_child_keeps_its_own_tenant_and_result_ttl(queue, make):
    as_child(queue, make(tenant="own", result_ttl=77), tenant="parent")
    [child] = pushed(queue)
    assert child.tenant == "own"
    assert [job.result_ttl_s for job in queue.store.pushed if job.id == child.id] == [77]
    with pytest.raises(InvalidArgument, match="inherits this job's tenant"):
        as_child(queue, callboard.group([make(tenant="own"), make()]), tenant="parent")


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"priority": 101}, "priority"),
        ({"delay": 1, "eta": datetime(2030, 1, 1, tzinfo=UTC)}, "both say"),
        ({"limit": callboard.Limit("stripe", running=1)}, "belongs in a job's definition"),
    ],
)
def test_a_wrong_option_is_refused_where_it_is_written(make, options, said):
    with pytest.raises(InvalidArgument, match=said):
        make(**options)


def test_fields_with_the_names_of_options_stay_arguments(queue):
    @dataclasses.dataclass
    class Ticket:
        queue: str
        priority: str = "low"

    class OwnFields(Ticket, callboard.Job):
        id: int = 0
        limit: int = 0

        def handle(self):
            return [self.queue, self.priority, self.id, self.limit, self.max_attempts]

    job_id = queue.push(OwnFields(queue="sales", priority="high", id=3, limit=4, max_attempts=5))
    testing.drain(queue).assert_no_failures()
    assert (queue.job(job_id).queue, queue.result(job_id)) == ("default", ["sales", "high", 3, 4, 5])


def test_a_class_with_its_own_init_takes_options(queue):
    class InitWithOptions(callboard.Job):
        path: str

        def __init__(self, path):
            self.path = f"in/{path}"

        def handle(self):
            return self.path

    job_id = queue.push(InitWithOptions("a", timeout=timedelta(seconds=4), queue="files"))
    testing.drain(queue).assert_no_failures()
    assert (queue.job(job_id).queue, queue.result(job_id)) == ("files", "in/a")


def test_an_init_that_takes_any_keyword_still_gets_them_all():
    class OwnKeywords(callboard.Job):
        def __init__(self, **extra):
            self.extra = extra

    assert OwnKeywords(priority="high").extra == {"priority": "high"}


def test_a_running_instance_reads_the_values_in_force_in_its_classs_types(queue):
    seen = []

    class Slow:
        timeout = timedelta(minutes=1)

    class OwnReader(Slow, callboard.Job):
        retry_after = 10

        def handle(self):
            seen.append(
                (self.queue, self.max_attempts, self.timeout, repr(self.retry_after), self.priority, vars(self))
            )

    job = OwnReader(max_attempts=2, priority=1)
    assert (job.max_attempts, OwnReader.max_attempts, OwnReader.timeout) == (2, None, Slow.timeout)
    queue.push(job, max_attempts=5, timeout=120, retry_after=20, queue="other")
    testing.drain(queue)
    queue.push(OwnReader())
    testing.drain(queue)
    assert seen == [("other", 5, timedelta(minutes=2), "20", 1, {}), ("default", 3, Slow.timeout, "10", 0, {})]


def test_the_values_in_force_end_with_the_instance():
    job = OwnClass(1)
    key = id(job)
    instance_options.set_in_force(job, {"priority": 3})
    assert job.priority == 3
    del job
    assert key not in instance_options._in_force


def test_super_gives_the_value_of_the_base_class(queue):
    class Base(callboard.Job, abstract=True):
        retry_after = 10

    class OwnGrowing(Base):
        def retry_after(self, attempt):
            return super().retry_after * attempt

        def handle(self):
            raise LookupError

    queue.push(OwnGrowing())
    assert [run.delay_s for run in testing.drain(queue, delayed=True).retried] == [10, 20]


@pytest.mark.parametrize("option", ["unique", "limit", "serial", "tenant", "tags"])
def test_braces_that_name_an_argument_are_refused(queue, make, option):
    def with_key(key):
        return make(**{option: [key] if option == "tags" else key})

    with pytest.raises(InvalidArgument, match=r"f-string, f'r:\{number\}'"):
        with_key("r:{number}")
    queue.push(with_key('r:{"number": 1}'))
    assert len(pushed(queue)) == 1


@pytest.mark.parametrize(("typed", "meant"), [("max_retries", "max_attempts"), ("qeueu", "queue"), ("numbr", "number")])
def test_an_unknown_keyword_of_a_constructor_gets_a_hint(typed, meant):
    with pytest.raises(TypeError, match=f"unexpected keyword argument '{typed}'.*did you mean '{meant}'"):
        OwnClass(1, **{typed: 3})
    with pytest.raises(TypeError, match=r"argument: 'number'$"):
        OwnClass(queue="emails")
