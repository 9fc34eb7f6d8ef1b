"""Admission order: keys with room, and tenants by their shares."""

from __future__ import annotations

import random
from collections import Counter, defaultdict

import pytest

from callboard.core.errors import InvalidArgument
from callboard.core.limits.admission import Admission
from callboard.core.limits.key_capacity import KeyCapacity
from callboard.core.limits.key_turns import ROUND_MAX
from callboard.core.records import ADMITTED, GONE, AdmissionView, JobState, KeyLimit, KeyRow, LimitedRow
from callboard.core.storage.key_lists import KEY, RESTS, Joined, first_wait_list, spec_of
from callboard.core.storage.key_spec import KeySpec, Tenant, keys_of, pack_key_spec, tenant_of, unpack_key_spec
from callboard.core.storage.wait_lists import ADMIT_LATER

S = JobState


class Place:
    """A store's part, and jobs that run as soon as they are admitted."""

    def __init__(self, **limits):
        keys = tuple(KeyRow(key.replace("_all", "*"), limit) for key, limit in limits.items())
        self.admission = Admission(AdmissionView((), {}, keys))
        self.rows = {}
        self.now_ms = 1_000_000
        self.began = []
        self.instants = []
        self.slots = {"q": 10}

    def push(self, *job_ids, priority=0, queue="q", keys=(), tenant=None):
        costs = tuple(keys.items()) if isinstance(keys, dict) else ()
        spec = pack_key_spec(KeySpec(queue, tuple(keys), tenant and tenant_of(tenant), priority, costs=costs))
        for job_id in job_ids:
            self.now_ms += 1
            line, place = first_wait_list(spec, 0)
            self.rows[job_id] = LimitedRow(job_id, line, self.now_ms + place, spec)
            self.admission.waiting.join(Joined(1, self.now_ms + place, line))
        self.go_on()

    def tell(self, job_id, state, due_ms=0):
        self.now_ms += 1
        step = self.admission.on_change(self.rows[job_id], state, due_ms, self.now_ms)
        self.apply([step] if step else [])

    def end(self, *job_ids, state=S.COMPLETED):
        for job_id in job_ids:
            self.tell(job_id, state)
        self.go_on()

    def start(self):
        """Start all admitted jobs, and report that to the leader."""
        holders = [row for row in self.rows.values() if row.list_name == ADMITTED]
        self.apply([step for row in holders if (step := self.admission.started(row, self.now_ms))])

    def running(self):
        return [job_id for job_id in self.began if job_id in self.rows and self.rows[job_id].list_name == ADMITTED]

    def apply(self, steps):
        for step in steps:
            row = self.rows[step.row.id]
            assert row == step.row
            self.rows[row.id] = row._replace(list_name=step.list_name, position=step.position)
            if step.list_name == ADMITTED != row.list_name:
                self.began.append(row.id)
                self.instants.append(self.now_ms)
            if step.list_name == GONE:
                del self.rows[row.id]

    def go_on(self):
        for _ in range(1_000):
            busy = Counter(spec_of(row.key_spec).queue for row in self.rows.values() if row.list_name == ADMITTED)
            self.admission.free_slots.begin_round({queue: n - busy[queue] for queue, n in self.slots.items()}, {})
            wanted = self.admission.wants(self.now_ms, self.slots)
            steps = []
            for line, count in wanted:
                rows = sorted(
                    (row for row in self.rows.values() if row.list_name == line), key=lambda row: row.position
                )
                if all(step.list_name != line for step in steps):
                    self.admission.waiting.seen(line, count, len(rows[:count]))
                steps += self.admission.admit(rows[:count], self.now_ms)
            self.apply(steps)
            if not steps:
                return
        raise AssertionError("it never comes to an end")

    def lines(self):
        found = defaultdict(list)
        for row in sorted(self.rows.values(), key=lambda row: row.position):
            found[row.list_name].append(row.id)
        return dict(found)


def test_a_key_lets_so_many_run_and_the_others_wait_in_their_order():
    place = Place(stripe=KeyLimit(running=2))
    place.push(*"abcd", keys=["stripe"])
    place.push("urgent", keys=["stripe"], priority=5)
    place.push("other", keys=["mail"])
    assert place.began == ["a", "b", "other"]
    assert place.lines()[f"{KEY}stripe"] == ["urgent", "c", "d"]
    place.end("b")
    place.end("a")
    assert place.began[3:] == ["urgent", "c"]


def test_a_key_without_numbers_lets_one_run_and_a_prefix_gives_them():
    place = Place(account_all=KeyLimit(running=2), acc_all=KeyLimit(running=1))
    place.push("a", "b", "c", keys=["account:7"])
    place.push("d", "e", keys=["nobody's"])
    assert place.began == ["a", "b", "d"]


def test_all_its_keys_or_none():
    place = Place()
    place.push("a", keys=["one"])
    place.push("ab", keys=["one", "two"])
    place.push("b", keys=["two"])
    assert place.began == ["a", "b"], "who waits for one key holds no other"
    place.end("a")
    assert place.lines() == {ADMITTED: ["b"], f"{KEY}two": ["ab"]}
    place.end("b")
    assert place.began[-1] == "ab"
    place.push("c", keys=["one"])
    assert place.began[-1] == "ab"


def test_delayed_retry_returns_its_keys_and_an_immediate_one_keeps_them():
    place = Place()
    place.push("a", keys=["k"])
    place.tell("a", S.DELAYED, place.now_ms)
    place.push("b", keys=["k"])
    assert place.began == ["a"]
    due_ms = place.now_ms + 100
    place.tell("a", S.DELAYED, due_ms)
    place.go_on()
    assert place.began == ["a", "b"]
    assert place.lines()[ADMIT_LATER] == ["a"]
    assert place.admission.next_ms(place.now_ms) == due_ms
    place.end("b")
    assert place.began == ["a", "b"]
    place.now_ms = due_ms
    place.go_on()
    assert place.began == ["a", "b", "a"]


def test_retried_job_waits_until_its_outcome_is_processed():
    place = Place(k=KeyLimit(running=2))
    place.push("a", keys=["k"])
    held = place.rows["a"]
    place.rows["a"] = held._replace(list_name=ADMIT_LATER, position=place.now_ms)
    place.admission.waiting.join(Joined(1, place.now_ms, ADMIT_LATER))
    place.go_on()
    assert place.began == ["a"]
    assert place.admission.on_change(held, S.FAILED, 0, place.now_ms).list_name == GONE
    place.go_on()
    assert place.began == ["a", "a"]
    place.end("a")
    assert place.admission.empty


@pytest.mark.parametrize("rate", [1, 7, 50])
def test_a_rate_holds_in_each_stretch_of_its_length(rate):
    place = Place(api=KeyLimit(rate=rate, per_s=10.0))
    place.push(*[f"j{number:03}" for number in range(4 * rate)], keys=["api"])
    while len(place.began) < 4 * rate:
        place.start()
        place.now_ms = max(place.now_ms + 1, place.admission.next_ms(place.now_ms))
        place.go_on()
    instants = place.instants
    for first, last in zip(instants, instants[rate:], strict=False):
        assert last - first >= 10_000
    assert instants[-1] - instants[0] <= 3 * 10_000 * 1.05


def test_a_rate_counts_from_the_start_however_late_that_is():
    place = Place(api=KeyLimit(rate=2, per_s=10.0))
    place.push("a", "b", "c", keys=["api"])
    assert place.admission.next_ms(place.now_ms) is None, "only a change can bring room"
    place.now_ms += 80_000
    place.go_on()
    place.start()
    for waited_ms, began in ((9_999, "ab"), (201, "abc")):
        place.now_ms += waited_ms
        place.go_on()
        assert place.began == [*began]


def test_job_that_cannot_start_waits_without_its_keys():
    place = Place()
    place.slots = {"q": 5, "paused": 0}
    place.go_on()
    place.push("a", queue="unserved", keys=["k"])
    place.push("b", queue="paused", keys=["k"])
    place.push("c", keys=["k"])
    assert place.began == ["c"]
    assert place.lines() == {f"{RESTS}paused": ["b"], f"{RESTS}unserved": ["a"], ADMITTED: ["c"]}
    assert place.admission.next_ms(place.now_ms) == place.now_ms + 1_000
    place.slots = {"q": 5, "paused": 1}
    place.go_on()
    place.end("c")
    assert place.began == ["c", "b"]


def test_a_queue_that_is_paused_gives_its_keys_back():
    place = Place()
    place.slots = {"q": 5, "other": 5}
    place.push("a", queue="other", keys=["k"])
    place.push("b", keys=["k"])
    place.slots = {"q": 5}
    place.go_on()
    assert place.admission.idle() == ["a"]
    place.apply([place.admission.requeue(place.rows["a"], place.now_ms)])
    place.go_on()
    assert place.began == ["a", "b"]
    assert place.admission.idle() == []


def test_throttled_key_holds_back_all_its_jobs():
    place = Place(api=KeyLimit(running=10))
    place.push("a", keys=["api"])
    place.admission.throttled(place.rows["a"], place.now_ms + 30_000)
    place.push("b", keys=["api"])
    place.push("c", keys=["else"])
    assert place.began == ["a", "c"]
    place.now_ms = place.admission.next_ms(place.now_ms)
    place.go_on()
    assert place.began == ["a", "c", "b"]


def test_a_small_tenant_does_not_wait_behind_a_flood():
    place = Place()
    place.push(*[f"big{number:04}" for number in range(2_000)], tenant="big")
    assert len(place.began) == 10
    place.push("small1", "small2", tenant="small")
    for _ in range(12):
        place.end(
            next(job_id for job_id in place.began if job_id in place.rows and place.rows[job_id].list_name == ADMITTED)
        )
    assert {"small1", "small2"} < set(place.began[:14])


def test_tenants_get_shares_by_their_weights():
    place = Place()
    for number in range(400):
        place.push(f"a{number}", tenant=Tenant("a", 3))
        place.push(f"b{number}", tenant="b")
    for _ in range(200):
        place.end(
            next(job_id for job_id in place.began if job_id in place.rows and place.rows[job_id].list_name == ADMITTED)
        )
    shares = Counter(job_id[0] for job_id in place.began[10:])
    assert 2.7 < shares["a"] / shares["b"] < 3.3


def test_a_short_pause_gives_the_key_to_who_waits_for_it():
    place = Place()
    place.push("a", "b", keys=["k"])
    place.tell("a", S.DELAYED, place.now_ms + 100)
    place.go_on()
    assert place.began == ["a", "b"]


def test_feed_items_of_an_ended_pause_take_no_key():
    """The job may be in its next pause, which is not reported yet: it would come before its time."""
    place = Place()
    place.push("a", "b", keys=["k"])
    place.tell("a", S.DELAYED, place.now_ms - 1)
    place.go_on()
    assert place.began == ["a"]


def overtakers(seed, **limits):
    """Under steady load: the most later jobs that went before one with several keys, when no earlier one was left."""
    draw, place, keys = random.Random(seed), Place(**limits), {}
    for turn in range(400):
        place.now_ms += 100
        some = [[key] for key in "xyz" if draw.random() < 0.3] + [draw.sample("xyz", draw.choice((2, 3)))] * (
            draw.random() < 0.05
        )
        for one in some if turn < 150 else ():
            keys[job_id := f"{len(keys):04}"] = set(one)
            place.push(job_id, keys=sorted(one), tenant=draw.choice((None, "a", "b")) if seed % 2 else None)
        place.start()
        place.end(*[job_id for job_id in place.running() if draw.random() < 0.4])
    assert sorted(place.began) == sorted(keys), "some wait for each other"
    competitors = [
        [other > job_id for other in place.began[:at] if keys[other] & keys[job_id]]
        for at, job_id in enumerate(place.began)
        if len(keys[job_id]) > 1
    ]
    return max([*reversed(later), False].index(False) for later in competitors)


RATE = KeyLimit(rate=1, per_s=0.3)


@pytest.mark.parametrize("limits", [{}, {"x": RATE}, {"z": RATE}, {"x": RATE, "y": RATE}], ids="".join)
def test_a_job_with_several_keys_is_not_overtaken_for_ever_and_none_waits_for_ever(limits):
    assert max(overtakers(seed, **limits) for seed in range(0, 10, 2)) <= 12  # without claims: 44 and more
    for seed in range(1, 6, 2):  # between tenants, later ones do go first
        overtakers(seed, **limits)


def claimed(**limits):
    """Both keys are kept for `ab`, which waits for `one`."""
    place = Place(**limits)
    place.push(*["two1", "two2"][: limits["two"].running if limits else 1], keys=["two"])
    place.push("ab", keys=["one", "two"])
    place.push("a", keys=["one"])
    place.end(*[job_id for job_id in place.running() if job_id != "a"])
    return place


def test_a_key_keeps_one_place_and_no_more():
    place = claimed(two=KeyLimit(running=2))
    place.push("b", "c", keys=["two"])
    assert place.running() == ["a", "b"]
    place.end("a")
    assert place.running() == ["b", "ab"]


def test_nothing_is_kept_for_a_job_that_is_over():
    place = claimed()
    place.push("b", keys=["two"])
    assert place.running() == ["a"]
    del place.rows["ab"]
    place.admission.ended_waiting("ab")
    place.go_on()
    assert place.running() == ["a", "b"]


@pytest.mark.parametrize("limit", [KeyLimit(running=2), KeyLimit(rate=2, per_s=1.0)])
def test_tenants_share_a_key_by_their_weights(limit):
    place = Place(api=limit)
    for name, tenant in (("a", Tenant("a", 3)), ("b", "b"), ("c", None)):
        place.push(*[f"{name}{number}" for number in range(100)], keys=["api"], tenant=tenant)
    while len(place.began) < 102:
        place.now_ms += 1_100
        place.end(*place.running())
    assert Counter(job_id[0] for job_id in place.began[2:102]) == {"a": 60, "b": 20, "c": 20}


def test_a_tenants_job_that_lacks_a_key_holds_up_none_of_its_others():
    place = Place()
    place.push("a", "b", keys=["k"], tenant="acme")
    place.push("c", tenant="acme")
    assert place.began == ["a", "c"]


def test_a_new_leader_goes_on_from_what_the_store_has():
    place = Place(k=KeyLimit(running=2, rate=3, per_s=10.0))
    place.push(*"abcde", keys=["k"])
    place.start()
    rows = tuple(place.rows.values())
    view = AdmissionView(
        tuple(row for row in rows if row.list_name == ADMITTED),
        Counter(row.list_name for row in rows if row.list_name),
        (KeyRow("k", KeyLimit(2, 3, 10.0), place.admission.capacity.spent()["k"]),),
    )
    place.admission = Admission(view)
    place.go_on()
    assert place.began == ["a", "b"]
    place.end("a")
    place.end("b")
    assert place.began == ["a", "b", "c"], "the rate holds over the change of leaders"


def test_key_spec_holds_a_jobs_keys_and_tenant():
    assert keys_of("stripe") == ("stripe",)
    assert keys_of(["b", "a", "b"]) == ("a", "b")
    assert keys_of([]) is None
    spec = KeySpec("q", ("a",), Tenant("acme", 2.5), -3)
    assert unpack_key_spec(pack_key_spec(spec)) == spec
    for wrong in (7, "", ["a"] * 11, "a*", ["a", None]):
        with pytest.raises(InvalidArgument):
            keys_of(wrong)
    for wrong in (("", 1.0), ("a", 0), ("a", "1"), ("a", 1e9)):
        with pytest.raises(InvalidArgument):
            Tenant(*wrong)


def test_wait_reason_is_one_sentence():
    from callboard.core.limits.wait_reason import WaitingJob, describe_wait  # noqa: PLC0415

    place = Place(stripe=KeyLimit(running=1), api=KeyLimit(rate=1, per_s=60.0))
    place.push("a", "b", "c", keys=["stripe"])
    place.push("d", "e", keys=["api"])
    place.start()
    place.push(*[f"t{number}" for number in range(20)], tenant="acme")
    place.push("later", keys=["stripe"])
    place.admission.throttled(place.rows["a"], place.now_ms + 5_000)
    spent = place.admission.capacity.spent()

    def reported(job_id, *, throttled=False):
        keys = [
            KeyRow("api", KeyLimit(rate=1, per_s=60.0), spent["api"]),
            KeyRow("stripe", KeyLimit(running=1), spent["stripe"] if throttled else b""),
        ]
        return describe_wait(WaitingJob(*place.rows[job_id][1:3], keys, 1), place.now_ms)

    assert reported("c")[0] == "key"
    assert reported("c")[1].startswith(
        "key stripe lets 1 run at once, and is at that limit; `callboard limit --key stripe"
    )
    assert "throttled by a job: nothing starts under it for 5.0 s" in reported("c", throttled=True)[1]
    assert "key api lets 1 begin in 60 s; the next one begins in" in reported("e")[1]
    assert reported("t15")[0] == "tenant"
    assert "tenant acme" in reported("t15")[1]
    place.rows["x"] = LimitedRow("x", ADMIT_LATER, place.now_ms + 9_000, b"")
    assert reported("x")[1].startswith("it may begin in 9.0 s")
    place.rows["x"] = LimitedRow("x", ADMIT_LATER, place.now_ms, b"")
    assert reported("x")[0] == "next"


def test_a_round_is_bounded_and_the_next_one_begins_with_the_other_keys():
    admission = Admission(AdmissionView((), {f"{KEY}{n}": 1 for n in range(2 * ROUND_MAX)}, ()))
    first, second = admission.wants(0, {}), admission.wants(0, {})
    assert (len(first), len({*first, *second})) == (ROUND_MAX, 2 * ROUND_MAX)


def test_round_skips_keys_that_are_still_full(monkeypatch):
    place, asked, room = Place(), set(), KeyCapacity.room
    for key in "abc":
        place.push(f"{key}1", f"{key}2", keys=[key])
    monkeypatch.setattr(KeyCapacity, "room", lambda self, key, now_ms: asked.add(key) or room(self, key, now_ms))
    place.end("b1")
    assert (place.began[-1], asked) == ("b2", {"b"})


# Costs


@pytest.mark.parametrize("tenants", [(None, None), ("a", "a"), ("a", "b"), (None, "b")])
@pytest.mark.parametrize("other_keys", [{}, {"calls": 1}])
def test_cheaper_jobs_wait_behind_a_costly_one(tenants, other_keys):
    place = Place(gpu=KeyLimit(running=4), calls=KeyLimit(running=100))
    place.push("first", keys={**other_keys, "gpu": 2})
    place.push("costly", keys={**other_keys, "gpu": 3}, tenant=tenants[0])
    place.push("cheap", "last", keys={**other_keys, "gpu": 1}, tenant=tenants[1])
    assert place.began == ["first"]
    assert place.admission.wants(place.now_ms, place.slots) == [], "a blocked key costs no reads"
    place.end("first")
    assert place.running() == ["costly", "cheap"]


def test_cost_above_the_limit_runs_alone_but_not_under_a_limit_of_zero():
    place = Place(gpu=KeyLimit(running=2), shut=KeyLimit(running=0))
    place.push("never", keys={"shut": 5})
    for job_id, cost in (("a", 1), ("huge", 5), ("b", 1)):
        place.push(job_id, keys={"gpu": cost})
    for job_id in ("a", "huge", "b"):
        assert place.running() == [job_id]
        place.end(job_id)


@pytest.mark.parametrize("period_ms", [10, 50, 125, 250, 333, 1_000, 1_010])
def test_a_rate_has_room_again_just_after_its_period(period_ms):
    place = Place(api=KeyLimit(rate=1, per_s=period_ms / 1000))
    place.push("first", "second", keys={"api": 1})
    place.end("first")
    due_ms = place.admission.next_ms(place.now_ms)
    assert period_ms < due_ms - place.now_ms <= 1.02 * period_ms + 2
    for place.now_ms, running in ((due_ms - 1, []), (due_ms, ["second"])):
        place.go_on()
        assert place.running() == running


def test_round_is_due_when_the_first_cost_fits_the_rate():
    place = Place(tokens=KeyLimit(rate=1_000, per_s=100.0))
    for job_id in "abc":
        place.push(job_id, keys={"tokens": 300})
        place.end(job_id)
        place.now_ms += 10_000
    place.push("costly", keys={"tokens": 700})
    assert place.admission.next_ms(place.now_ms) == 1_111_000, "one period after the second start"
    for place.now_ms, running in ((1_110_999, []), (1_111_000, ["costly"])):
        place.go_on()
        assert place.running() == running


@pytest.mark.parametrize("event", ["cancel", "pause", "priority"])
def test_costly_job_blocks_only_while_it_is_first(event):
    place = Place(gpu=KeyLimit(running=4))
    place.slots = {"q": 5, "other": 5}
    place.push("first", keys={"gpu": 2})
    place.push("costly", keys={"gpu": 3}, queue="other")
    place.push("cheap", keys={"gpu": 2}, priority=int(event == "priority"))
    if event == "cancel":
        del place.rows["costly"]
        place.admission.ended_waiting("costly")
    elif event == "pause":
        place.slots["other"] = 0
    place.go_on()
    assert place.began == ["first", "cheap"]


@pytest.mark.parametrize("costs", [(100, 10), (10, 100), (1, 50)])
def test_tenants_share_a_key_by_cost(costs):
    place = Place(gpu=KeyLimit(running=200))
    place.slots = {"q": 200}
    place.push("first", keys={"gpu": 200})
    for cost in costs:
        place.push(*(f"{cost} {number}" for number in range(700 // cost)), keys={"gpu": cost}, tenant=str(cost))
    used = Counter()
    while used.total() < 800:
        place.end(*place.running()[:10])
        used = Counter(cost for job_id in place.began[1:] for cost in [int(job_id.split()[0])] for _ in range(cost))
        assert abs(used[costs[0]] - used[costs[1]]) <= 100


@pytest.mark.parametrize("seed", range(20))
def test_random_costs_under_several_keys_neither_exceed_a_limit_nor_deadlock(seed):
    rng, costs = random.Random(seed), {}
    place = Place(a=KeyLimit(running=4), b=KeyLimit(4, 9, 1.0), c=KeyLimit(running=4), d=KeyLimit(rate=5))
    while len(costs) < 40 or place.rows:
        if len(costs) < 40 and rng.random() < 0.7:
            keys = {key: rng.choice((1, 1, 2, 3, 6)) for key in rng.sample("abcd", rng.randint(1, 3))}
            costs[job_id := str(len(costs))] = keys
            place.push(job_id, keys=keys, tenant=rng.choice((None, "x", "y")), priority=rng.choice((0, 0, 1)))
        elif place.running():
            place.end(rng.choice(place.running()))
        elif place.rows:
            place.now_ms = place.admission.next_ms(place.now_ms)
            assert place.now_ms is not None, place.lines()
            place.go_on()
        for key in "abc":
            held = [costs[job_id][key] for job_id in place.running() if key in costs[job_id]]
            assert len(held) == 1 or sum(held) <= 4
