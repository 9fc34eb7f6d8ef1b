"""Events, answers and posts within `atomic()`: with ATOMIC_MESSAGES they belong to it, and without it they warn."""
# ruff: noqa: PT009, PT027 - Django runs these, not pytest

import os
from unittest import mock

from asgiref.sync import async_to_sync
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase, override_settings

import callboard
from callboard import testing
from callboard.config.stores import migrate_store
from callboard.core.soft_warnings import log_once
from callboard.django import conf
from callboard.django.databases import address_of
from callboard.django.queue import DjangoQueue
from callboard.reads.approvals import Approval

ATOMIC = {"ATOMIC_MESSAGES": True}


@callboard.job(name="await_approval")
def await_approval():
    return callboard.current_job().receive("approved")


@callboard.job(name="read_cart", serial="cart:{user}")
def read_cart(user: str):
    return user, callboard.current_job().take("item")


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
        for module in ("callboard.reads.approvals", "callboard.django.queue"):  # no node runs a job to its question
            self.enterContext(mock.patch(f"{module}.is_open", return_value=True))

    def calls(self):
        """Yield each way to send something to a job, and a function that says whether it has arrived."""

        def has_event(job_id):
            return not self.plain.send(job_id, "approved")

        def approval(job_id):
            found = mock.Mock(Approval, job_id=job_id)
            found.name = "approved"
            return found

        for wrap, prefix in ((lambda call: call, ""), (async_to_sync, "a")):
            send, answer, post = (wrap(getattr(self.queue, prefix + name)) for name in ("send", "answer", "post"))
            yield lambda job_id, send=send: send(job_id, "approved"), has_event
            yield lambda job_id, answer=answer: answer(approval(job_id), "yes"), has_event
            yield lambda job_id, post=post: post(job_id, "tea"), lambda job_id: self.plain.inbox(job_id).count == 1

    def arrives(self, call, has_arrived, *, rolled_back, using="default"):
        job_id = self.plain.push(await_approval.bind())
        with transaction.atomic(using=using):
            self.assertTrue(call(job_id))
            transaction.set_rollback(rolled_back, using=using)
        return has_arrived(job_id)

    @override_settings(CALLBOARD=ATOMIC)
    def test_with_the_setting_they_commit_and_roll_back_with_the_transaction(self):
        with self.assertNoLogs("callboard"):
            for call in self.calls():
                self.assertFalse(self.arrives(*call, rolled_back=True))
                self.assertTrue(self.arrives(*call, rolled_back=False))

    def test_without_the_setting_they_outlive_a_rollback_and_warn_once(self):
        for call in self.calls():
            log_once.cache_clear()
            with self.assertLogs("callboard") as logs:
                for _ in range(2):  # on another database, since SQLite has one writer at a time
                    self.assertTrue(self.arrives(*call, rolled_back=True, using="other"))
            (line,) = logs.output
            self.assertIn("ATOMIC_MESSAGES", line)

    @override_settings(CALLBOARD={"ATOMIC_MESSAGES": False})
    def test_with_false_they_outlive_a_rollback_without_a_warning(self):
        log_once.cache_clear()
        with self.assertNoLogs("callboard"):
            for call in self.calls():
                self.assertTrue(self.arrives(*call, rolled_back=True, using="other"))

    def test_outside_a_transaction_nothing_warns(self):
        log_once.cache_clear()
        with self.assertNoLogs("callboard"):
            for call, has_arrived in self.calls():
                call(job_id := self.plain.push(await_approval.bind()))
                self.assertTrue(has_arrived(job_id))

    @override_settings(CALLBOARD=ATOMIC)
    def test_they_reach_a_job_that_the_transaction_has_pushed(self):
        with transaction.atomic():
            job_id, message = self.queue.push(await_approval.bind()), ["tea"]
            self.queue.send(job_id, "approved")
            self.assertEqual(self.queue.post(job_id, message), job_id)
            message.append("changed afterwards")
        self.assertFalse(self.plain.send(job_id, "approved"))
        self.assertEqual(list(self.plain.inbox(job_id).messages), [["tea"]])

    @override_settings(CALLBOARD=ATOMIC)
    def test_a_post_starts_its_reader_only_after_a_commit(self):
        for rolled_back in (True, False):
            with transaction.atomic():
                self.assertEqual(self.queue.post(read_cart.bind("ada"), "tea"), "")
                transaction.set_rollback(rolled_back)
            self.assertEqual(len(self.plain.jobs(name="read_cart")), 0 if rolled_back else 1)

    @override_settings(CALLBOARD=ATOMIC)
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

    @override_settings(CALLBOARD=ATOMIC)
    def test_an_event_that_comes_too_late_is_logged(self):
        job_id = self.plain.push(await_approval.bind())
        with self.assertLogs("callboard") as logs, transaction.atomic():
            self.queue.send(job_id, "approved")
            self.plain.send(job_id, "approved")
        self.assertIn(f"not sent to job {job_id}", logs.output[0])


class InTests(TestCase):
    def test_a_rollback_removes_an_event_only_with_the_setting(self):
        for given, state in ((ATOMIC, "delayed"), ({}, "completed")):
            with override_settings(CALLBOARD=given), testing.as_default(testing.memory_queue()) as queue:
                job_id = await_approval.push()
                with transaction.atomic():
                    queue.send(job_id, "approved")
                    transaction.set_rollback(True)
                testing.drain(queue)
                self.assertEqual(queue.job(job_id).state, state)

    def test_a_wrong_value_or_name_of_the_setting_is_refused(self):
        for given, message in (({"ATOMIC_MESSAGES": "no"}, "True or False"), ({"ATOMIC_MESSAGE": True}, "mean.*GES")):
            with override_settings(CALLBOARD=given), self.assertRaisesRegex(callboard.UsageError, message):
                conf.given()
