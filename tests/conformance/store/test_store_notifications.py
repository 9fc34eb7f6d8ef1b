"""Notifications wake waiters. An idle leader is notified once, by the first job that it could assign."""

from __future__ import annotations

import threading
import weakref

import pytest
from kit import Topic, eventually, in_child
from notificationkit import Ear
from storekit import BOOM, WAIT_S, Rig, pools

from callboard.core.records import Assignment, Desired, OutcomeKind, Plan

# Notifying and listening ----------------------------------------------------------------------------------------------


def test_listener_is_notified_by_another_client(rig: Rig):
    ear = Ear(rig.store, "leader")
    rig.another().notify("leader")
    assert ear.wait_notified()
    assert ear.thread is not threading.current_thread()


def test_listener_is_notified_by_its_own_client(rig: Rig):
    ear = Ear(rig.store, "nodes")
    rig.store.notify("nodes")
    assert ear.wait_notified()


def test_topics_are_apart(rig: Rig):
    one, two, other = Ear(rig.store, "session-1"), Ear(rig.another(), "session-2"), Ear(rig.store, "session-3")
    rig.store.notify("session-2")
    assert two.wait_notified()
    rig.store.notify("session-1")
    assert one.wait_notified()
    assert not other.was_notified(), "nobody rang for it"


def test_one_notification_reaches_several_listeners(rig: Rig):
    listeners = [Ear(rig.store, "leader"), Ear(rig.store, "leader"), Ear(rig.another(), "leader")]
    rig.store.notify("leader")
    assert all(ear.wait_notified() for ear in listeners)


def test_closed_subscription_is_silent(rig: Rig):
    silent, ear = Ear(rig.store, "leader"), Ear(rig.store, "leader")
    silent.subscription.close()
    silent.subscription.close()
    rig.store.notify("leader")
    assert ear.wait_notified()
    assert not silent.was_notified()


def test_closed_subscription_releases_its_topic(rig: Rig):
    """Else a program that awaits results for long grows."""
    topics = [Topic(f"job-{n}") for n in range(3)]
    alive = [weakref.ref(topic) for topic in topics]
    while topics:
        rig.store.listen(topics.pop(), lambda: None).close()
    ear = Ear(rig.store, "leader")
    rig.store.notify("leader")
    assert ear.wait_notified()
    eventually(lambda: not any(topic() for topic in alive), WAIT_S, "all are forgotten")


def test_a_callback_may_use_the_store(rig: Rig):
    notified = threading.Event()

    def callback() -> None:
        rig.store.counts()
        rig.store.notify("nodes")
        notified.set()

    ear = Ear(rig.store, "nodes")
    rig.store.listen("leader", callback)
    rig.store.notify("leader")
    assert notified.wait(WAIT_S)
    assert ear.wait_notified()


def test_notification_during_a_callback_is_not_lost(rig: Rig):
    entered, go_on = threading.Semaphore(0), threading.Event()

    def callback() -> None:
        entered.release()
        go_on.wait(WAIT_S)

    rig.store.listen("leader", callback)
    rig.store.notify("leader")
    assert entered.acquire(timeout=WAIT_S)
    rig.store.notify("leader")
    go_on.set()
    assert entered.acquire(timeout=WAIT_S)


def test_a_callback_that_raises_does_not_silence_the_others(rig: Rig):
    def callback() -> None:
        raise ValueError("planted")

    rig.store.listen("leader", callback)
    ear = Ear(rig.store, "leader")
    for _ in range(3):
        rig.store.notify("leader")
        assert ear.wait_notified()


@pytest.mark.commit("mariadb", "postgresql")
def test_notify_never_raises(rig: Rig):
    rig.store.notify("nobody listens")
    rig.store.close()
    rig.store.notify("leader")
    rig.store.close()


@pytest.mark.ci
def test_forked_child_sends_and_receives_notifications(rig: Rig):
    """Also one that was forked while its parent notified, with locks held that nobody releases in the child."""
    store, stop = rig.store, threading.Event()
    question, answer = ("session-1", "session-2") if rig.place.shared else ("session-2", "session-2")
    store.listen("session-1", lambda: store.notify("session-2"))
    inherited = store.listen(answer, lambda: None)

    def keep_notifying() -> None:
        while not stop.is_set():
            store.notify("leader")

    def ask() -> None:
        ear = Ear(store, answer)
        inherited.close()
        store.notify(question)
        assert ear.wait_notified()

    notifying = threading.Thread(target=keep_notifying)
    notifying.start()
    try:
        for _ in range(5):
            in_child(ask)
    finally:
        stop.set()
        notifying.join()


# The leader waits -----------------------------------------------------------------------------------------------------


def announces(rig: Rig) -> bool:
    """Each push announces its job, and the leader's wait goes on."""
    return rig.store.characteristics.name == "postgresql"


def test_push_notifies_only_after_an_empty_assign(rig: Rig):
    ear = Ear(rig.store, "leader")
    assert rig.poll().idle is True
    assert rig.another().push([]).notified is False
    assert rig.push("a").notified is True
    assert ear.wait_notified()
    assert rig.push("b").notified is announces(rig), "else it is awake"
    assert rig.poll().idle is False, "there are jobs"


def test_duplicate_push_notifies_nobody(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    rig.poll()
    assert rig.push("a").notified is False
    assert rig.push("b").notified is True


def test_an_assignment_that_found_nothing_waits_as_an_empty_plan_does(rig: Rig):
    session = rig.node()
    assert rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", 1),))).idle is True
    assert rig.push("a").notified is True


def test_an_assignment_that_found_something_does_not_wait(rig: Rig):
    session = rig.node()
    rig.poll()
    rig.push("a")
    assert rig.assign(session).idle is False
    assert rig.push("b").notified is False


def test_backlog_notifies_nobody_and_silences_no_other_queue(rig: Rig):
    rig.push("a")
    assert rig.poll().idle is False
    assert rig.push("b").notified is False, "the leader saw jobs of this queue: it lacks room, not jobs"
    assert rig.push("c", queue="other").notified is True


def test_jobs_pushed_during_the_leaders_poll_notify_at_once(rig: Rig):
    rig.store.survey(rig.epoch, 10)
    ear = Ear(rig.store, "leader")
    assert rig.push("a").notified is False
    assert rig.store.assign(rig.epoch, Plan()).idle is False
    assert ear.wait_notified()


def test_job_that_must_wait_notifies_nobody(rig: Rig):
    rig.store.set_paused("paused", paused=True)
    rig.poll()
    assert rig.push("a", delay_s=60.0).notified is False
    assert rig.push("b", queue="paused").notified is False
    assert rig.push("c").notified is True


def test_a_paused_backlog_is_idle(rig: Rig):
    rig.push("a")
    rig.store.set_paused("q", paused=True)
    assert rig.poll().idle is True


@pytest.mark.ci
@pytest.mark.parametrize("how", ["finish", "hand back", "close", "cancel", "resume", "capacity", "retry"])
def test_new_room_or_work_notifies_a_waiting_leader(rig: Rig, how: str):
    session = rig.node(capacity=1)
    rig.push("a")
    taken = rig.run_one(session)
    if how == "retry":
        rig.succeed(session, taken, OutcomeKind.FAILED, error=BOOM)
    else:
        rig.push("b")
    if how == "cancel":
        rig.succeed(session, taken, OutcomeKind.HANDED_BACK)
        rig.assign(session)
    if how == "resume":
        rig.store.set_paused("q", paused=True)
    rig.poll()
    ear = Ear(rig.store, "leader")
    other = rig.another()
    operations = {
        "finish": lambda: rig.succeed(session, taken),
        "hand back": lambda: rig.succeed(session, taken, OutcomeKind.HANDED_BACK),
        "close": lambda: other.close_session(session),
        "cancel": lambda: other.cancel("a"),
        "resume": lambda: other.set_paused("q", paused=False),
        "capacity": lambda: other.report(session, pools("q", capacity=2)),
        "retry": lambda: other.retry_failed("a", None),
    }
    operations[how]()
    assert ear.wait_notified()


def test_room_for_an_isolated_job_notifies_a_waiting_leader(rig: Rig):
    rig.push("lost")
    rig.lose("lost", 2)
    session = rig.node()
    rig.push("a")
    taken = rig.run_one(session)
    rig.poll()
    ear = Ear(rig.store, "leader")
    rig.succeed(session, taken)
    assert ear.wait_notified()


# Nodes --------------------------------------------------------------------------------------------------------------


def test_assign_notifies_the_session(rig: Rig):
    rig.push("a")
    session = rig.node()
    ear = Ear(rig.another(), f"session-{session}")
    rig.assign(session)
    assert ear.wait_notified()


def test_leaders_session_is_not_notified_of_jobs_it_took(rig: Rig):
    rig.push("a", "b")
    mine, other = rig.node("n1", capacity=1), rig.node("n2", capacity=1)
    own, others = Ear(rig.store, f"session-{mine}"), Ear(rig.store, f"session-{other}")
    rig.store.assign(rig.epoch, Plan((Assignment(mine, "q", "q", 1), Assignment(other, "q", "q", 1))), mine)
    assert others.wait_notified()
    assert not own.was_notified()


def test_stop_request_notifies_the_session_and_the_nodes(rig: Rig):
    """A node learns which jobs to stop from its heartbeat, which a notification to all nodes triggers."""
    rig.push("a")
    session = rig.node()
    rig.run_one(session)
    ear, heart = Ear(rig.store, f"session-{session}"), Ear(rig.store, "nodes")
    rig.another().cancel("a")
    assert ear.wait_notified()
    assert heart.wait_notified()


def test_admin_commands_notify_the_nodes(rig: Rig):
    ear = Ear(rig.store, "nodes")
    rig.another().set_desired(Desired("q", "*", 3))
    assert ear.wait_notified()
    rig.another().set_draining("n1", draining=True)
    assert ear.wait_notified()


def test_push_notifies_a_leader_that_began_to_wait_after_silent_pushes(rig: Rig):
    session, ear = rig.node(capacity=10), Ear(rig.another(), "leader")
    assert [rig.push(one).notified for one in "abc"] == [False] * 3
    rig.get(session, 3)
    rig.store.assign(rig.epoch, Plan())
    assert rig.store.assign(rig.epoch, Plan()).idle
    assert [rig.push(one).notified for one in "de"] == [True, announces(rig)]
    assert ear.wait_notified()
