"""Cron entries: in the project's time zone, and edited by staff."""
# ruff: noqa: PT009 - Django runs these, not pytest

from datetime import UTC, datetime
from unittest import mock

from django.contrib.admin.models import LogEntry
from django.contrib.auth.models import Permission, User
from django.test import Client, TestCase, override_settings
from shelf import tasks

import callboard
from callboard import testing
from callboard.core.body import encode_body, read_body
from callboard.core.monitoring.changes import read_changes
from callboard.core.records import NewJob, ScheduleRow
from callboard.core.registry import registry
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.job_cron import program_of
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.django import cron_admin
from callboard.django.conf import NODE_APP
from callboard.pushes.cron_entries import rows_of, sync_entries

LIST = "/admin/callboard/cronentry/"
OWN = f"{LIST}admin_3Anight/"
OF_CODE = "entries_code@0_6_29_2_any"
ALL = ("add", "change", "delete")
calls = []


@callboard.job(name="entries_note", queue="notes")
def note(text: str, times: int = 1):
    calls.append(text * times)


@callboard.job(
    name="entries_code",
    cron=["0 6 29 2 *", callboard.Cron("0 7 29 2 *", missed="once"), callboard.Cron("0 8 29 2 *", timezone="UTC")],
)
def of_the_code():
    calls.append("code")


@callboard.job(name="entries_debounced", unique=callboard.Unique("k", debounce=5))
def debounced():
    pass


class Zones(TestCase):
    @override_settings(TIME_ZONE="Europe/Berlin")
    def test_cron_expression_defaults_to_the_projects_zone(self):
        self.assertEqual(
            [entry.timezone for entry in registry.spec("entries_code").cron], ["Europe/Berlin", "Europe/Berlin", "UTC"]
        )


@override_settings(TIME_ZONE="Europe/Berlin")
class Entries(TestCase):
    def setUp(self):
        calls.clear()
        self.clock = testing.FakeClock(datetime(2027, 1, 1, 1, 30, tzinfo=UTC))
        self.queue = self.enterContext(testing.as_default(testing.memory_queue(self.clock, cron=False)))
        self.store = self.queue.store
        self.sign_in(*ALL)

    def sign_in(self, *permissions):
        user = User.objects.create_user(f"ada{User.objects.count()}", is_staff=True)
        user.user_permissions.set(Permission.objects.filter(codename__in=[f"{one}_cronentry" for one in permissions]))
        self.client.force_login(user)
        return user

    def save(self, page=f"{LIST}add/", **fields):
        values = {
            "name": "night",
            "job": "entries_note",
            "cron": "0 3 * * *",
            "timezone": "Europe/Berlin",
            "kwargs": '{"text": "a"}',
            "missed": "once",
            "enabled": "on",
            **fields,
        }
        return self.client.post(page, {name: value for name, value in values.items() if value}, follow=True)

    def run_action(self, action, name="admin:night"):
        return self.client.post(f"{LIST}act/", {"action": action, "entry": name}, follow=True)

    def deploy(self, *jobs):
        sync_entries(
            self.store,
            program_of([NODE_APP]),
            rows_of(map(registry.spec, jobs)),
            {row.name: row for row in read_schedules(self.store)},
        )

    def ran_within(self, hours):
        self.clock.advance(hours * 3_600)
        report = testing.drain(self.queue)
        report.assert_no_failures()
        return [(run.name, run.queue) for run in report.runs]

    def test_entry_can_be_added_edited_toggled_and_deleted(self):
        self.assertContains(self.client.get(f"{LIST}add/"), 'value="Europe/Berlin"')
        self.assertContains(self.save(), "was added successfully")
        self.assertEqual((self.ran_within(1), calls), ([("entries_note", "notes")], ["a"]))
        self.assertContains(self.client.get(f"{OWN}change/"), "{&quot;text&quot;: &quot;a&quot;}")
        self.save(f"{OWN}change/", name="other", cron="0 4 * * *", kwargs='{"text": "b", "times": 2}', queue="slow")
        self.assertEqual((self.ran_within(1), calls), ([("entries_note", "slow")], ["a", "bb"]))
        self.save(f"{OWN}change/", enabled="")
        self.assertEqual(self.ran_within(24), [])
        self.run_action("on")
        self.assertEqual(len(self.ran_within(24)), 1)
        self.assertContains(self.client.get(f"{OWN}delete/"), "admin:night")
        self.assertEqual([row.name for row in read_schedules(self.store)], ["admin:night"])
        self.assertContains(self.client.post(f"{OWN}delete/", follow=True), "was deleted successfully")
        self.assertEqual(read_schedules(self.store), ())
        self.assertEqual([one.action_flag for one in LogEntry.objects.order_by("pk")], [1, 2, 2, 2, 3])
        self.assertEqual(
            {(one.by, one.what) for one in read_changes(self.store).changes},
            {("ada0", "SaveSchedule"), ("ada0", "PauseSchedule"), ("ada0", "RemoveSchedule")},
        )
        self.assertContains(self.client.get("/admin/"), f"{OWN}change/")
        self.assertContains(self.client.get(f"{OWN}change/", follow=True), "Perhaps it was deleted")

    def test_long_step_is_refused_and_a_stored_one_runs_and_can_be_paused(self):
        self.assertContains(self.save(cron="0/90 * * * *"), "@every 90m")
        with mock.patch.object(cron_admin, "check_steps"):
            self.save(cron="0/90 * * * *")
        self.assertContains(self.client.get(LIST), "0/90")
        self.assertEqual(len(self.ran_within(1)), 1)
        self.assertContains(self.save(f"{OWN}change/", cron="0/90 * * * *", enabled=""), "was changed successfully")
        self.assertEqual(self.ran_within(2), [])

    def test_paused_entry_runs_on_demand_only(self):
        self.save(enabled="")
        self.assertContains(self.run_action("run"), "has pushed the job")
        self.assertEqual(len(self.ran_within(48)), 1)

    def test_invalid_entry_is_explained_and_not_saved(self):
        for fields, values in (
            ({"cron": "0 3 * *"}, "has 4 fields"),
            ({"cron": "0 0 30 2 *"}, "never"),
            ({"timezone": "Europe/Berlinn"}, "did you mean"),
            ({"job": "os.system"}, "Select a valid choice"),
            ({"kwargs": "{"}, "valid JSON"),
            ({"kwargs": "[1]"}, "Write it like this"),
            ({"kwargs": "[" * 100_000}, "valid JSON"),
            ({"kwargs": '{"txet": "a"}'}, "no argument"),
            ({"kwargs": ""}, "needs text"),
            ({"kwargs": '{"text": 1}'}, "str"),
            ({"args": "[1]"}, "by name"),
            ({"kwargs": f'{{"text": "a", "times": {10**30}}}'}, "errorlist"),
            ({"kwargs": '{"text": "\\ud800"}'}, "errorlist"),
            ({"timezone": "../x"}, "nknown time zone"),
            ({"name": "a@b"}, "slug"),
            ({"queue": "a b"}, "letters, digits"),
            ({"missed": "twice"}, "valid choice"),
            ({"job": "entries_debounced", "kwargs": ""}, "is debounced"),
            ({"job": "shelf.tasks.add", "kwargs": ""}, "missing a required argument"),
        ):
            with self.subTest(values):
                self.assertContains(self.save(**fields), values)
                self.assertEqual(read_schedules(self.store), ())
        self.save()
        self.assertContains(self.save(cron="0 5 * * *"), "already exists")

    def test_one_of_django_s_tasks(self):
        self.assertNotContains(self.save(job="shelf.tasks.add", args="[2]", kwargs='{"b": 3}'), "errorlist")
        self.assertEqual(self.client.get(f"{OWN}change/").context["form"].initial["args"], [2])
        self.ran_within(1)
        self.assertEqual(tasks.add.get_result(testing.pushed(self.queue)[0].id).return_value, 5)

    def test_a_stored_entry_of_a_celery_task_can_be_edited_and_no_new_one_made(self):
        self.save()
        call = {"task": "shop.add", "args": [2], "kwargs": {"b": 3}, "queue": ""}
        job = NewJob("admin:night", "admin:celery", "sums", encode_body("admin:celery", call, {}))
        put_schedule(self.store, read_schedules(self.store)[0]._replace(job=job))
        self.assertContains(self.client.get(LIST), "<td>shop.add</td>")
        self.assertNotContains(self.client.get(LIST), "errorlist")
        self.save(f"{OWN}change/", job="shop.add", cron="0 4 * * *", args="[5]", kwargs='{"b": 3}')
        (row,) = read_schedules(self.store)
        self.assertEqual(
            (row.cron, row.job.name, row.job.queue, read_body(row.job.body).arguments),
            ("0 4 * * *", "admin:celery", "sums", {**call, "args": [5]}),
        )
        self.assertContains(self.save(name="day", job="shop.add"), "Select a valid choice")

    def test_a_deploy_keeps_what_staff_did(self):
        self.deploy("entries_code")
        self.save()
        self.assertContains(self.run_action("off", OF_CODE), "stays off through deploys")
        before = read_schedules(self.store, ["admin:night", OF_CODE])
        self.deploy("entries_code")
        self.assertEqual((read_schedules(self.store, ["admin:night", OF_CODE]), before[1].paused), (before, True))
        self.deploy()
        self.assertEqual(read_schedules(self.store), before[:1])

    def test_an_entry_whose_job_has_gone_or_changed_says_so(self):
        self.save()
        (row,) = read_schedules(self.store)
        self.assertNotContains(self.client.get(LIST), "errorlist")
        with mock.patch.dict(registry._jobs):
            del registry._jobs["entries_note"]
            self.assertContains(self.client.get(LIST), "has no job entries_note any more")
            callboard.job(name="entries_note")(lambda words: words)
            self.assertContains(self.client.get(LIST), "has no argument")
            del registry._jobs["entries_note"]
            callboard.job(name="entries_note", timeout=5)(lambda text: text)
            self.assertNotContains(self.client.get(LIST), "errorlist")  # its ticks take the new options
        self.assertEqual(read_schedules(self.store), (row,))

    def test_the_code_s_entries_are_run_and_switched_but_not_changed(self):
        self.deploy("entries_code")
        before = read_schedules(self.store)
        page = f"{LIST}entries_5Fcode_400_5F6_5F29_5F2_5Fany/"
        self.assertContains(self.client.get(LIST), f"{page}change/")
        self.assertContains(self.client.get(f"{page}change/"), "would undo a change")
        self.assertEqual(self.save(f"{page}change/").status_code, 403)
        self.assertContains(self.client.post(f"{page}delete/", follow=True), "switch it off")
        self.run_action("run", OF_CODE)
        self.assertEqual(self.ran_within(1), [("entries_code", "default")])
        self.assertEqual(tuple(row._replace(manual_run=None) for row in read_schedules(self.store)), before)

    def test_an_expression_may_name_its_zone(self):
        self.save(cron="CRON_TZ=Asia/Tokyo 0 6 * * *")
        self.assertEqual(
            [(row.cron, row.timezone) for row in read_schedules(self.store)], [("0 6 * * *", "Asia/Tokyo")]
        )

    def test_the_list_has_pages(self):
        for number in range(3):
            callboard.connect().schedules.put(f"paged{number}", note.bind("x"), f"0 0 1 {number + 1} *")
        with mock.patch.object(cron_admin, "_PAGE", 2):
            first = self.client.get(LIST)
            second = self.client.get(f"{LIST}?from={first.context['later']}")
        names = [shown.row.name for page in (first, second) for shown, _ in page.context["entries"]]
        self.assertEqual((sorted(names), second.context["later"]), (["paged0", "paged1", "paged2"], None))

    def test_each_action_needs_its_permission(self):
        self.save()
        before = read_schedules(self.store)
        actions = {
            "add": [lambda: self.save(name="more")],
            "delete": [lambda: self.client.post(f"{OWN}delete/")],
            "change": [
                lambda: self.save(f"{OWN}change/"),
                lambda: self.run_action("run"),
                lambda: self.run_action("off"),
            ],
        }
        for lacking, tries in actions.items():
            self.sign_in(*{"view", *ALL} - {lacking})
            self.assertEqual({one().status_code for one in tries}, {403}, lacking)
        self.sign_in()
        self.assertEqual({self.client.get(page).status_code for page in (LIST, f"{OWN}change/")}, {403})
        careful = Client(enforce_csrf_checks=True)
        careful.force_login(self.sign_in(*ALL))
        self.assertEqual(careful.post(f"{LIST}act/", {"action": "run", "entry": "admin:night"}).status_code, 403)
        self.assertEqual(self.client.get(f"{LIST}act/?action=run&entry=admin:night").status_code, 405)
        self.assertEqual((read_schedules(self.store), testing.pushed(self.queue)), (before, []))

    @override_settings(CALLBOARD={"WEB_ARGUMENTS": "operate"})
    def test_arguments_are_hidden_without_permission(self):
        self.save(kwargs='{"text": "a secret"}')
        self.assertContains(self.client.get(f"{OWN}change/"), "a secret")
        self.sign_in("view")
        self.assertNotContains(self.client.get(f"{OWN}change/"), "a secret")

    def test_the_password_of_an_address_survives_an_edit_unless_the_address_changes(self):
        job, options = "shelf.tasks.log_in", '{"options": {"dsn": "redis://ada:%s@%s"}}'
        self.save(job=job, args='["grace", "x"]', kwargs=options % ("s3cret", "db"))
        self.assertNotContains(self.client.get(f"{OWN}change/"), "s3cret")
        fields = {"job": job, "args": '["hopper", "***"]'}
        self.assertContains(self.save(f"{OWN}change/", kwargs=options % ("***", "other"), **fields), "Type the value")
        self.save(f"{OWN}change/", kwargs=options % ("***", "db"), **fields)
        self.ran_within(1)
        self.assertEqual(self.queue.jobs()[0].result, "HOPPER X {'DSN': 'REDIS://ADA:S3CRET@DB'}")

    @override_settings(CALLBOARD={"WEB_MASKS": ["iban"]})
    def test_secrets_are_masked_for_everybody_and_survive_an_edit(self):
        job = "shelf.tasks.log_in"
        self.save(job=job, args='["grace", "s3cret-1"]', kwargs='{"options": {"iban": "s3cret-2", "n": 1}}')
        self.assertNotContains(self.client.get(f"{OWN}change/"), "s3cret")
        for fields in ({"job": job, "args": '["***", "grace"]'}, {"job": "shelf.tasks.add", "args": '["", "***"]'}):
            self.assertContains(self.save(f"{OWN}change/", kwargs="", **fields), "Type the value")
        self.save(f"{OWN}change/", job=job, args='["hopper", "***"]', kwargs='{"options": {"iban": "***", "n": 2}}')
        self.ran_within(1)
        (ran,) = self.queue.jobs()
        self.assertEqual(ran.result, "HOPPER S3CRET-1 {'IBAN': 'S3CRET-2', 'N': 2}")
        self.sign_in("view").user_permissions.add(Permission.objects.get(codename="view_job"))
        tasks.log_in.enqueue("hopper", "s3cret-3")
        for path in (f"{OWN}change/", "/admin/callboard/job/", f"/admin/callboard/job/{ran.id}/change/"):
            page = self.client.get(path)
            self.assertContains(page, "hopper")
            self.assertNotContains(page, "s3cret")

    def test_a_store_that_is_away_or_damaged_is_no_error_of_the_server(self):
        with mock.patch.object(cron_admin, "save_schedule", side_effect=callboard.StoreUnavailable("it is away")):
            page = self.save()
        self.assertContains(page, "is away")
        self.assertContains(page, 'value="night"')
        with mock.patch.object(type(self.store), "read_entries", side_effect=callboard.StoreUnavailable("it is away")):
            for page in (LIST, f"{LIST}add/", f"{OWN}change/"):
                self.assertContains(self.client.get(page, follow=True), "is away")
        put_schedule(self.store, ScheduleRow.not_read("odd", "it is damaged"))
        for page in (LIST, f"{LIST}odd/change/"):
            self.assertContains(self.client.get(page), "it is damaged")

    @override_settings(LANGUAGE_CODE="de")
    def test_django_s_words_are_in_the_user_s_language(self):
        self.assertContains(self.save(), "erfolgreich hinzugefügt")
        self.assertContains(self.save(), "existiert bereits")
        for page, words in (
            (LIST, ("Start", "Aktion:", "Ausführen")),
            (f"{OWN}change/", ("Aktiv", "Löschen")),
            (f"{OWN}delete/", ("Ja, ich bin sicher",)),
        ):
            for word in words:
                self.assertContains(self.client.get(page), word)
