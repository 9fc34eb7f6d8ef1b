"""Events, answers, posts, cancels and new due times within `atomic()` belong to its transaction."""
# ruff: noqa: PT009, PT027 - Django runs these, not pytest

import asyncio
import gc
import os
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest import mock

from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase, override_settings

import callboard
from callboard import testing
from callboard.config.stores import migrate_store
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.events import read_question
from callboard.django import conf, transactions
from callboard.django.databases import address_of
from callboard.django.queue import DjangoQueue
from callboard.reads.approvals import Approval

WAITS = "wait after the block"


@callboard.job(name="await_approval")
def await_approval():
    return callboard.current_job().receive("approved")


@callboard.job(name="read_cart", serial="cart:{user}")
def read_cart(user: str):
    return user, callboard.current_job().take("item")


@callboard.step(transaction=transaction.atomic)
def cancel_order(_connection, job_id, fails):
    callboard.connect().cancel(job_id)
    if fails:
        raise callboard.PermanentError("no")


@callboard.job(name="withdraw", max_attempts=1)
def withdraw(job_id: str, fails: bool):  # noqa: FBT001 - a job's
    callboard.current_job().step("cancel", cancel_order, job_id, fails)


class Messages(TransactionTestCase):
    databases = ("default", "other")

    @staticmethod
    def address():
        return address_of("default")

    def setUp(self):
        migrate_store(url := self.address())
        self.plain = callboard.connect(url)
        self.addCleanup(self.plain.close)
        self.plain.store.purge("default")
        self.queue = DjangoQueue(self.plain)
        # No node runs a job to its question.
        self.enterContext(mock.patch("callboard.reads.approvals.is_open", return_value=True))

    def waiting_job(self, **options):
        return self.plain.later(3600, await_approval.bind(), **options)

    def state(self, job_id):
        return self.plain.job(job_id).state

    def calls(self):
        """Yield each way to send something to a job, and a function that says whether it has arrived."""

        def has_event(job_id):
            return not self.plain.send(job_id, "approved")

        def approval(job_id):
            found = mock.Mock(Approval, job_id=job_id)
            found.name = "approved"
            return found

        for wrap, prefix in ((lambda call: call, ""), (async_to_sync, "a")):
            names = "send", "answer", "post", "cancel", "reschedule"
            send, answer, post, cancel, reschedule = (wrap(getattr(self.queue, prefix + name)) for name in names)
            yield cancel, lambda job_id: self.state(job_id) == "cancelled"
            yield lambda job_id, move=reschedule: move(job_id, 0), lambda job_id: self.state(job_id) == "ready"
            yield lambda job_id, send=send: send(job_id, "approved"), has_event
            yield lambda job_id, answer=answer: answer(approval(job_id), "yes"), has_event
            yield lambda job_id, post=post: post(job_id, "tea"), lambda job_id: self.plain.inbox(job_id).count == 1

    def arrives(self, call, has_arrived, *, rolled_back, using="default"):
        job_id = self.waiting_job()
        with transaction.atomic(using=using):
            self.assertTrue(call(job_id))
            transaction.set_rollback(rolled_back, using=using)
        return has_arrived(job_id)

    def test_they_commit_and_roll_back_with_the_transaction(self):
        with self.assertNoLogs("callboard", "WARNING"):
            for call in self.calls():
                self.assertFalse(self.arrives(*call, rolled_back=True))
                self.assertTrue(self.arrives(*call, rolled_back=False))

    def test_a_savepoint_takes_its_own_writes_back(self):
        for call, has_arrived in self.calls():
            job_ids = before, in_block, by_hand, again = [self.waiting_job() for _ in range(4)]
            with transaction.atomic():
                call(before)
                with transaction.atomic():
                    call(in_block)
                    call(again)
                    transaction.set_rollback(True)
                savepoint = transaction.savepoint()
                call(by_hand)
                transaction.savepoint_rollback(savepoint)
                call(again)
            self.assertEqual(list(map(has_arrived, job_ids)), [True, False, False, True])

    def test_a_write_that_another_database_rolled_back_can_be_made_again(self):
        dropped, again = self.waiting_job(), self.waiting_job()
        with transaction.atomic():
            with transaction.atomic(using="other"):
                self.queue.cancel(dropped)
                self.queue.cancel(again)
                transaction.set_rollback(True, using="other")
            self.queue.cancel(again)
        self.assertEqual([self.state(dropped), self.state(again)], ["delayed", "cancelled"])

    @override_settings(CALLBOARD={"ATOMIC_MESSAGES": False})
    def test_with_false_they_outlive_a_rollback(self):
        for call in self.calls():  # on another database, since SQLite has one writer at a time
            self.assertTrue(self.arrives(*call, rolled_back=True, using="other"))

    def test_outside_a_transaction_they_arrive_at_once(self):
        for call, has_arrived in self.calls():
            call(job_id := self.waiting_job())
            self.assertTrue(has_arrived(job_id))

    def test_each_reaches_a_job_of_the_same_block(self):
        for call, has_arrived in self.calls():
            with transaction.atomic():
                self.assertTrue(call(job_id := self.queue.later(3600, await_approval.bind())))
            self.assertTrue(has_arrived(job_id))

    def test_the_job_is_checked_at_the_call(self):
        self.plain.cancel(ended := self.waiting_job())
        live = self.waiting_job()
        with self.assertNoLogs("callboard", "WARNING"), transaction.atomic():
            for job_id in (ended, "unknown"):
                self.assertRaises(callboard.NotFound, self.queue.send, job_id, "approved")
                self.assertRaises(callboard.NotFound, self.queue.post, job_id, "tea")
            self.assertRaises(callboard.NotFound, self.queue.cancel, "unknown")
            self.assertRaises(callboard.NotFound, self.queue.reschedule, "unknown", 0)
            self.assertRaises(callboard.Conflict, self.queue.reschedule, ended, 0)
            self.assertEqual([self.queue.send(live, "approved") for _ in range(2)], [True, False])
            self.assertEqual(
                [self.queue.cancel(one).name for one in (ended, live, live)], ["TOO_LATE", *["REQUESTED"] * 2]
            )

    def test_a_reschedule_returns_the_time_that_the_job_gets(self):
        job_id, wanted = self.waiting_job(), (datetime.now(UTC) + timedelta(days=1)).replace(microsecond=0)
        with transaction.atomic():
            self.assertEqual(self.queue.reschedule(job_id, wanted), wanted)
            due = self.queue.reschedule(job_id, 60)
        self.assertEqual(self.plain.store.job(job_id).due_ms, round(due.timestamp() * 1000))

    def test_a_job_that_the_block_cancels_is_not_rescheduled(self):
        cancelled, spared = self.waiting_job(), self.waiting_job()
        with transaction.atomic():
            self.queue.reschedule(cancelled, 60)
            self.queue.cancel(cancelled)
            self.assertRaisesRegex(callboard.Conflict, "cancels it", self.queue.reschedule, cancelled, 0)
            with transaction.atomic():
                self.queue.cancel(spared)
                transaction.set_rollback(True)
            self.queue.reschedule(spared, 0)
        self.assertEqual([self.state(cancelled), self.state(spared)], ["cancelled", "ready"])

    def test_a_job_that_the_block_cancels_takes_no_post_or_event(self):
        job_id = self.waiting_job()
        with transaction.atomic():
            self.queue.cancel(job_id)
            self.assertRaisesRegex(callboard.NotFound, "cancels", self.queue.post, job_id, "tea")
            self.assertRaisesRegex(callboard.NotFound, "cancels", self.queue.send, job_id, "approved")
        self.assertEqual(self.state(job_id), "cancelled")

    def test_a_sync_view_under_asgi_may_run_a_loop_of_its_own(self):
        async def cancel(job_id):
            await asyncio.wait_for(self.queue.acancel(job_id), 10)

        def view():
            try:
                asyncio.run(cancel(job_ids[0]))
                for job_id, rolled_back in zip(job_ids[1:], (True, False), strict=True):
                    with transaction.atomic():
                        asyncio.run(cancel(job_id))
                        transaction.set_rollback(rolled_back)
            finally:
                connection.close()

        async def serve(middleware):
            async with ThreadSensitiveContext():  # as Django's ASGIHandler
                await sync_to_async(middleware)()

        for middleware in (view, async_to_sync(sync_to_async(view))):
            job_ids = [self.waiting_job() for _ in range(3)]
            asyncio.run(serve(middleware))
            self.assertEqual(list(map(self.state, job_ids)), ["cancelled", "delayed", "cancelled"])

    def test_a_loop_within_the_block_belongs_to_it(self):
        for rolled_back in (True, False):
            with transaction.atomic():
                job_id = asyncio.run(self.queue.apush(await_approval.bind()))
                transaction.set_rollback(rolled_back)
            self.assertEqual(self.plain.store.job(job_id) is None, rolled_back)

    def test_without_autocommit_they_follow_a_commit_by_hand(self):
        self.addCleanup(transaction.set_autocommit, autocommit=True, using="other")
        transaction.set_autocommit(False, using="other")
        for call, has_arrived in self.calls():
            for end, arrives in ((transaction.rollback, False), (transaction.commit, True)):
                job_id = self.waiting_job()
                with transaction.atomic(using="other"):
                    call(job_id)
                end(using="other")
                self.assertEqual(has_arrived(job_id), arrives)
        self.assertFalse(transactions.has_pending_writes())

    def test_a_cancel_frees_its_unique_key_for_a_push_of_the_same_block(self):
        old = self.waiting_job(unique="reminder")
        with transaction.atomic():
            self.queue.cancel(old)
            new = self.queue.later(60, await_approval.bind(), unique="reminder")
            self.assertTrue(self.queue.send(new, "approved"))
        self.assertEqual([self.state(old), self.state(new)], ["cancelled", "delayed"])
        self.assertFalse(self.plain.send(new, "approved"))

    def test_later_pushes_of_a_freed_key_get_the_id_of_its_new_holder(self):
        def push():
            return self.queue.later(60, await_approval.bind(), unique="digest")

        old = self.waiting_job(unique="digest")
        with transaction.atomic():
            self.queue.cancel(old)
            second, duplicate = push(), push()
            self.queue.cancel(second)
            third, last = push(), push()
        self.assertEqual((duplicate, last), (second, third))
        self.assertEqual(list(map(self.state, (old, second, third))), ["cancelled", "cancelled", "delayed"])

    def test_an_id_that_is_no_repeat_is_refused_at_the_call(self):
        cancelled, waiting = self.waiting_job(id="order:1"), self.waiting_job(id="order:2")
        self.plain.cancel(cancelled)
        with transaction.atomic():
            self.assertEqual(self.queue.push(await_approval.bind(), id=waiting), waiting)
            self.queue.cancel(waiting)
            for job_id in (cancelled, waiting):
                with self.assertRaisesMessage(callboard.Conflict, "belongs to a cancelled job"):
                    self.queue.push(await_approval.bind(), id=job_id)

    def test_push_many_writes_all_other_jobs_before_it_raises(self):
        self.plain.cancel(self.waiting_job(id="order:5"))
        with transaction.atomic(), self.assertRaisesMessage(callboard.Conflict, "'order:5' belongs to a cancelled"):
            self.queue.push_many([await_approval.bind()] * 3, ids=["order:4", "order:5", "order:6"], delay=60)
        self.assertEqual([self.state(f"order:{n}") for n in (4, 5, 6)], ["delayed", "cancelled", "delayed"])

    def test_an_event_does_not_overtake_a_post(self):
        job_id, had_event = self.waiting_job(), []
        with transaction.atomic():
            self.queue.post(job_id, "tea")
            transaction.on_commit(lambda: had_event.append(read_question(self.plain.store, job_id, "done").is_answered))
            self.queue.send(job_id, "done")
        self.assertEqual((had_event, self.plain.send(job_id, "done")), ([False], False))

    def test_the_hooks_of_a_post_run_at_the_call(self):
        customer = ContextVar("customer")

        def name_customer(push):
            push.headers["customer"] = customer.get()
            yield

        with mock.patch.object(hooks, "around_push", [contextmanager(name_customer)]), transaction.atomic():
            for name in ("north", "south"):
                customer.set(name)
                self.queue.post(read_cart.bind(name), "tea")
        found = {job.arguments["user"]: job.headers["customer"] for job in self.plain.jobs(name="read_cart")}
        self.assertEqual(found, {"north": "north", "south": "south"})

    def test_a_write_that_fails_after_the_commit_drops_no_other_write_or_callback(self):
        (first, second, last), called = [self.waiting_job() for _ in range(3)], []

        def view():
            for job_id in (first, second):
                transaction.on_commit(partial(self.plain.cancel, job_id))
                self.queue.post(job_id, "too late")
            self.queue.cancel(last)
            transaction.on_commit(lambda: called.append(self.state(last)))

        with self.assertLogs("callboard", "ERROR") as logs, self.assertRaisesRegex(callboard.NotFound, first):
            transaction.atomic(view)()
        self.assertEqual(called, ["cancelled"])
        self.assertEqual([second in one.getMessage() for one in logs.records], [True])

    def test_a_callback_that_fails_drops_no_write(self):
        job_id = self.waiting_job()
        with self.assertRaises(ZeroDivisionError), transaction.atomic():
            transaction.on_commit(lambda: 1 / 0)
            self.queue.cancel(job_id)
        self.assertEqual(self.state(job_id), "cancelled")

    def waits(self):
        async def read(job_id):
            return [piece async for piece in self.queue.astream(job_id, timeout=30)]

        for wrap, prefix in ((lambda call: call, ""), (async_to_sync, "a")):
            result, results, query = (wrap(getattr(self.queue, prefix + one)) for one in ("result", "results", "query"))
            yield partial(result, timeout=30)
            yield partial(result, timeout=30, step="ship")
            yield partial(query, name="total", timeout=30)
            yield lambda job_id, results=results: results(iter([job_id]), 30)
        yield lambda job_id: list(self.queue.stream(job_id, timeout=30))
        yield async_to_sync(read)

    def test_a_wait_that_only_the_commit_could_end_is_refused(self):
        for call, _ in self.calls():
            job_id = self.waiting_job()
            with transaction.atomic():
                call(job_id)
                for wait in self.waits():
                    self.assertRaisesRegex(callboard.UsageError, WAITS, wait, job_id)
        with transaction.atomic():
            job_id = self.queue.push(await_approval.bind())
            for wait in self.waits():
                self.assertRaisesRegex(callboard.UsageError, WAITS, wait, job_id)

    def test_a_wait_that_is_over_is_not_refused(self):
        self.plain.cancel(ended := self.waiting_job(id="order:3"))
        job_id = self.waiting_job()
        with transaction.atomic(), mock.patch("callboard.reads.queries.read_value", return_value={"total": 7}):
            self.assertRaises(callboard.Conflict, self.queue.push, await_approval.bind(), id=ended)
            self.assertRaises(callboard.JobFailed, self.queue.result, ended)
            self.queue.send(job_id, "approved")
            self.assertEqual(self.queue.query(job_id, "total"), 7)

    def test_other_waits_go_on(self):
        sent_to, other, taken_back = (self.waiting_job() for _ in range(3))
        for job_id in (sent_to, other, taken_back):  # a job's first wait writes, which on SQLite needs the lock
            self.assertRaises(callboard.ResultTimeout, self.queue.result, job_id, 0)
        with transaction.atomic():
            self.queue.send(sent_to, "approved")
            self.queue.push(await_approval.bind(), id=other)  # a repeat
            with transaction.atomic():
                self.queue.send(taken_back, "approved")
                transaction.set_rollback(True)
            for job_id, timeout in ((sent_to, 0), (other, 0.01), (taken_back, 0.01)):
                self.assertRaises(callboard.ResultTimeout, self.queue.result, job_id, timeout)
            response = self.queue.stream(sent_to, timeout=0.01)
        self.assertRaises(callboard.ResultTimeout, list, response)
        with transaction.atomic():
            self.assertRaises(callboard.ResultTimeout, self.queue.result, sent_to, 0.01)

    def test_an_async_wait_outlasts_the_connection_of_an_earlier_request(self):
        self.plain.cancel(ended := self.waiting_job())
        connections_of_requests = [connection.copy()]
        transactions._pending_of(connections_of_requests[0])
        list_connections = transactions._pending.keyrefs

        def list_and_collect():
            found = list_connections()
            connections_of_requests.clear()
            gc.collect()
            return found

        with mock.patch.object(transactions._pending, "keyrefs", list_and_collect):
            self.assertRaises(callboard.JobFailed, async_to_sync(self.queue.aresult), ended, 30)

    def test_they_reach_a_job_that_the_transaction_has_pushed(self):
        with transaction.atomic():
            job_id, message = self.queue.push(await_approval.bind()), ["tea"]
            self.queue.send(job_id, "approved")
            self.assertEqual(self.queue.post(job_id, message), job_id)
            message.append("changed afterwards")
        self.assertFalse(self.plain.send(job_id, "approved"))
        self.assertEqual(list(self.plain.inbox(job_id).messages), [["tea"]])

    def test_a_post_starts_its_reader_only_after_a_commit(self):
        for rolled_back in (True, False):
            with transaction.atomic():
                self.assertEqual(self.queue.post(read_cart.bind("ada"), "tea"), "")
                transaction.set_rollback(rolled_back)
            self.assertEqual(len(self.plain.jobs(name="read_cart")), 0 if rolled_back else 1)

    def test_wrong_arguments_raise_within_the_transaction(self):
        job_id = self.plain.push(await_approval.bind())
        with transaction.atomic():
            for wrong in (
                lambda: self.queue.send(job_id, "approved", object()),
                lambda: self.queue.post(job_id, object()),
                lambda: self.queue.post(await_approval.bind(), "it has no serial key"),
                lambda: self.queue.post(job_id, "tea", connection=connection),
            ):
                self.assertRaises(callboard.InvalidArgument, wrong)


class MessagesElsewhere(Messages):
    """The store is in none of Django's databases: messages wait for the commit."""

    @staticmethod
    def address():
        return f"sqlite:///{os.environ['FOLDER']}/elsewhere_messages.db"

    def test_an_event_that_comes_too_late_is_logged(self):
        job_id = self.plain.push(await_approval.bind())
        with self.assertLogs("callboard") as logs, transaction.atomic():
            self.queue.send(job_id, "approved")
            self.plain.send(job_id, "approved")
        self.assertIn(f"not sent to job {job_id}", logs.output[0])


class InTests(TestCase):
    """The test's own transaction never commits, so the program's outermost block counts as one."""

    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue()))

    def state(self, job_id):
        testing.drain(self.queue)
        return self.queue.job(job_id).state

    def test_a_rollback_removes_an_event_unless_the_setting_is_false(self):
        for given, state in (({}, "delayed"), ({"ATOMIC_MESSAGES": False}, "completed")):
            job_id = await_approval.push()
            with override_settings(CALLBOARD=given), transaction.atomic():
                self.queue.send(job_id, "approved")
                transaction.set_rollback(True)
            self.assertEqual(self.state(job_id), state)

    def test_outside_a_block_writes_take_effect_at_once(self):
        self.assertEqual(self.queue.cancel(await_approval.push()).name, "CANCELLED")
        reader = self.queue.post(read_cart.bind("ada"), "tea")
        testing.drain(self.queue)
        self.assertEqual(self.queue.result(reader), ["ada", "tea"])

    def test_a_cancel_takes_effect_at_the_end_of_its_block(self):
        for cancel in (self.queue.cancel, async_to_sync(self.queue.acancel)):
            for rolled_back, state in ((True, "delayed"), (False, "cancelled")):
                job_id = await_approval.push()
                with self.captureOnCommitCallbacks() as callbacks, transaction.atomic():
                    with transaction.atomic():
                        self.assertEqual(cancel(job_id).name, "REQUESTED")
                    transaction.set_rollback(rolled_back)
                self.assertEqual((self.state(job_id), callbacks), (state, []))

    def test_a_drain_within_the_block_sees_its_writes(self):
        with transaction.atomic():
            self.queue.cancel(cancelled := await_approval.push())
            self.queue.post(read_cart.bind("ada"), "tea")
            self.assertEqual([run.name for run in testing.drain(self.queue).runs], ["read_cart"])
        self.assertEqual(self.state(cancelled), "cancelled")
        self.assertEqual(len(self.queue.jobs(name="read_cart")), 1)

    def test_a_cancel_in_a_transactional_step_belongs_to_the_step(self):
        for fails, state in ((True, "delayed"), (False, "cancelled")):
            withdrawal = withdraw.push(job_id := await_approval.push(), fails)
            self.assertEqual(self.state(job_id), state)
            self.assertEqual(self.state(withdrawal), "failed" if fails else "completed")

    def test_a_rollback_removes_an_async_push(self):
        async def push():
            await await_approval.apush()
            await self.queue.alater(0, await_approval.bind())
            await self.queue.apush_many([await_approval.bind()])

        for rolled_back in (True, False):
            with transaction.atomic():
                async_to_sync(push)()
                transaction.set_rollback(rolled_back)
            self.assertEqual(len(self.queue.jobs()), 0 if rolled_back else 3)

    def test_a_wrong_value_or_name_of_the_setting_is_refused(self):
        for given, message in (({"ATOMIC_MESSAGES": "no"}, "True or False"), ({"ATOMIC_MESSAGE": True}, "mean.*GES")):
            with override_settings(CALLBOARD=given), self.assertRaisesRegex(callboard.UsageError, message):
                conf.given()
