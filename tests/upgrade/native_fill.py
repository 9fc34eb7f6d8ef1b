"""Has `callboard.celery` of 1.5.0 store each form of task. Its node does not serve the queue `later`."""

import subprocess
import sys
import time
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

from native_app import (
    Celery,
    Row,
    add,
    adds_to_chord,
    app,
    chain,
    chord,
    dies,
    errback,
    group,
    length,
    make_row,
    model_of,
    overruns,
    repeated,
    replaced,
    retrying,
    same,
    sell,
    sends,
    sent_errback,
    shown,
    stops,
    total,
)

import callboard
from callboard.core.records import ScheduleRow
from callboard.core.registry import registry
from callboard.django.celeryentries import call_task
from callboard.pushes.job_template import job_of_spec

VALUES = [b"\xff", 1 << 70, UUID(int=1), Decimal("1.5"), datetime(2026, 1, 2, tzinfo=UTC)]
queue = callboard.connect()


def later(signature):
    return signature.set(queue="later")


def send(task_id, signature, **options):
    return signature.apply_async(task_id=task_id, **options)


def wait_for(condition):
    deadline_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.5)


def send_ended():
    send("old-values", same.s(VALUES))
    send("an id with blanks", add.s(1, 2))
    send("old-large", same.s("x" * 70_000))
    send("old-failure", sell.s())
    send("old-time-limit", overruns.s())
    send("old-state", stops.s())
    send("old-parent", sends.s())
    send("old-chain", chain(add.s(2, 2).set(task_id="old-first"), add.s(5)))
    send("old-broken-chain", chain(sell.s(), add.s(1).set(task_id="old-held-up"), add.s(2)))
    send("old-group", group(add.s(number, 100) for number in range(12))).save()
    send("old-revoked", later(add.s(0, 1))).revoke()


def send_half_done():
    send("retrying", retrying.s(10))
    send("chain", chain(add.s(1, 1), later(add.s(10)), add.s(100)))
    send("chain-eta", chain(later(add.s(3, 1)), add.s(10).set(countdown=1)))
    send("chain-retrying", chain(retrying.s(20).set(task_id="step-retrying"), add.s(1_000)))
    send("chain-values", chain(same.s(VALUES), later(same.s()), shown.s()))
    send("chain-large", chain(later(repeated.s(70_000)), length.s()))
    send("chain-breaks", chain(add.s(4, 1), later(sell.s()), add.s(7)))
    send("chain-stops", chain(later(stops.s()), add.si(6, 6)))
    send("chord", chord([add.s(1, 3), later(add.s(1, 4))], total.s()))
    send("chord-of-chains", chord([add.s(2, 3) | later(add.s(1)), add.s(2, 4) | add.s(1)], total.s()))
    send("chord-breaks", chord([add.s(5, 1), later(sell.s())], total.s().on_error(errback.s())))
    send("chord-added", chord([adds_to_chord.s(later(add.s(6, 1)))], total.s()))
    send("chord-adds", chord([later(adds_to_chord.s(add.s(7, 1))), add.s(7, 2)], total.s()))
    send("replaced", replaced.s(later(add.s(8, 1))), link=add.s(2_000))
    send("replaced-by-chains", replaced.s(group(add.s(8, 2) | later(add.s(1)), add.s(8, 3) | add.s(1))))
    send("replaced-fails", replaced.s(later(sell.s())), link_error=errback.s())
    send("replacing", replaced.s(add.s(8, 4) | add.s(1), "paused1"), queue="paused1", link=add.s(3_000))
    send("chain-replaces", chain(later(replaced.s(group(add.s(8, 5), add.s(8, 6)))), total.s()))
    send("died", dies.s("paused2"), queue="paused2", link_error=errback.s())
    for number in range(2):  # a sender that lacks the task does not know its rate
        Celery(set_as_current=False).send_task("native_app.limited", (number,), task_id=f"limited-{number}")


def send_waiting():
    send("waiting", add.s(20, 30))
    send("eta", add.s(20, 31), countdown=1)
    send("far-eta", add.s(20, 32), countdown=3_600 * 86_400)
    send("expired", add.s(20, 33), expires=1)
    send("linked", add.s(7, 8), link=add.s(1_000))
    send("link-error", sell.s(), link_error=[errback.s(), sent_errback.s()])
    send("values", shown.s(VALUES))
    send("row", model_of.s(make_row()))
    send("row-gone", model_of.s(Row(pk=99)))
    send("chunks", add.chunks([(9, 1), (9, 2), (9, 3)], 2).group() | total.s())
    app.send_task("native_app.removed", task_id="removed")
    call = {"task": "native_app.add", "args": [50], "kwargs": {"b": 5}, "queue": ""}
    definition = call_task.bind(**call).definition
    job = job_of_spec(registry.spec(definition.name), call, {"id": "admin:night"}, definition=definition)
    queue.store.put_schedule(
        ScheduleRow("admin:night", "* * * * *", "UTC", "once", 86_400, job, 0, program="django-admin")
    )


NODE = "-m callboard node --app native_app --node-id shop --queue default:2 --queue paused1:1 --queue paused2:1"
with subprocess.Popen([sys.executable, *NODE.split()]) as node:
    try:
        send_ended()
        send_half_done()
        wait_for(lambda: queue.job("died").attempts and queue.job("replacing").attempts)
        wait_for(lambda: queue.job("old-time-limit").state == "failed" and queue.job("old-group").state == "completed")
        time.sleep(10)  # for what is left: the tests say what they expect of each job
    finally:
        node.terminate()
for name in ("paused1", "paused2"):
    callboard.Client().resume(name)
send_waiting()
