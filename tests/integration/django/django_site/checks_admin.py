"""Jobs in the admin, and the board below it."""
# ruff: noqa: PT009 - Django runs these, not pytest

import uuid
from functools import cache, partial
from unittest import mock

from django.contrib.auth.models import Permission, User
from django.db import connections
from django.test import TestCase, override_settings
from django.urls import resolve
from shelf import tasks

import callboard.web
from callboard import testing
from callboard.django import board as django_board


@callboard.job(name="admin_ship")
def ship(items: list, keys: str, values: str, get: str):
    pass


class Admin(TestCase):
    databases = ("default", "other")

    def setUp(self):
        self.queue = self.enterContext(testing.as_default(testing.memory_queue()))

    def sign_in(self, *permissions, name="ada"):
        user = User.objects.create_user(name, is_staff=True)
        user.user_permissions.set(Permission.objects.filter(codename__in=permissions))
        self.client.force_login(user)

    def test_a_stranger_signs_in_first(self):
        for path in ("", "board/", "board/jobs", "1/change/"):
            self.assertRedirects(
                self.client.get(f"/admin/callboard/job/{path}"), f"/admin/login/?next=/admin/callboard/job/{path}"
            )

    def test_user_without_permission_sees_no_jobs(self):
        self.sign_in()
        for path in ("", "board/", "1/change/"):
            self.assertEqual(self.client.get(f"/admin/callboard/job/{path}").status_code, 403, path)

    def test_the_list_finds_and_shows(self):
        self.sign_in("view_job")
        first = tasks.shelve.push(1)
        tasks.refuse.using(queue_name="slow", backend="default").enqueue("<b>no</b>")
        testing.drain(self.queue, delayed=True)
        page = self.client.get("/admin/callboard/job/")
        self.assertContains(page, "shelf.tasks.refuse")
        self.assertContains(page, "Refused: &lt;b&gt;no&lt;/b&gt;")
        for query, names in (
            ("state=failed", {"shelve", "shelf.tasks.refuse"}),
            ("queue=slow", {"shelf.tasks.refuse"}),
            ("name=shelve", {"shelve"}),
            ("state=running", set()),
            (f"before={first}", set()),
        ):
            shown = self.client.get(f"/admin/callboard/job/?{query}").context["jobs"]
            self.assertEqual({job.name for job in shown}, names, query)
        self.assertContains(self.client.get("/admin/callboard/job/?state=nonsense"), "here is no state")
        self.assertContains(self.client.get(f"/admin/callboard/job/{first}/change/"), "DoesNotExist")
        self.assertEqual(self.client.get("/admin/callboard/job/nobody/change/").status_code, 404)
        self.assertContains(self.client.get("/admin/"), "Background jobs")
        self.assertEqual(self.client.post("/admin/callboard/job/add/").status_code, 404)

    def test_the_list_and_a_job_link_to_the_dashboard(self):
        self.sign_in("view_job")
        job_id = tasks.shelve.push(1)
        self.assertContains(self.client.get("/admin/callboard/job/"), 'href="/admin/callboard/job/board/"', count=1)
        page = self.client.get(f"/admin/callboard/job/{job_id}/change/")
        self.assertContains(page, f'href="/admin/callboard/job/board/job?id={job_id}"', count=1)

    def test_job_admin_is_read_only(self):
        self.sign_in("change_job")
        self.assertContains(self.client.get("/admin/"), "viewlink")

    @override_settings(CALLBOARD={"WEB_ARGUMENTS": "operate"})
    def test_job_data_is_hidden_without_permission(self):
        job_id = tasks.refuse.using(backend="once").enqueue("a secret").id
        testing.drain(self.queue)
        pages = ("/admin/callboard/job/", f"/admin/callboard/job/{job_id}/change/")
        for permission, sees in (("view_job", False), ("change_job", True)):
            self.sign_in(permission, name=permission)
            for page in pages:
                text = self.client.get(page).content.decode()
                self.assertEqual(("a secret" in text, "Refused" in text), (sees, True), (permission, page))

    @override_settings(CALLBOARD={"WEB_MASKS": ["keys"]})
    def test_admin_masks_the_same_values_as_the_dashboard(self):
        self.sign_in("change_job")
        job_id = ship.push(items=[{"password": "hunter2"}], keys="k-4711", values="v-4711", get="")
        for page in ("", f"{job_id}/change/"):
            text = self.client.get(f"/admin/callboard/job/{page}").content.decode()
            self.assertEqual([word in text for word in ("hunter2", "k-4711", "v-4711")], [False, False, True], page)

    @mock.patch.dict("os.environ", CALLBOARD_WEB_MASKS="keys")
    def test_admin_masks_the_names_of_the_variable(self):
        self.sign_in("change_job")
        ship.push(items=[], keys="k-4711", values="v-4711", get="")
        text = self.client.get("/admin/callboard/job/").content.decode()
        self.assertEqual([word in text for word in ("k-4711", "v-4711")], [False, True])

    @override_settings(CALLBOARD={"WEB_MASKS": ["iban"]})
    def test_a_worker_masks_the_names_of_the_settings(self):
        worker = callboard.Worker(self.queue, callboard.WorkerConfig(app=[__name__]))
        self.assertEqual(worker.node_settings().masks, ("iban",))

    def test_dashboard_command_works_behind_a_port(self):
        """The site's own settings say which hosts are its own."""
        self.sign_in("change_job")
        board = callboard.web.app(f"memory://{uuid.uuid4().hex}", login=django_board._login)
        self.enterContext(mock.patch.object(django_board, "_board", return_value=board))
        root = "/admin/callboard/job/board"
        give = partial(
            self.client.post,
            f"{root}/order",
            "order=pause&queue=a&sure=yes",
            content_type="application/x-www-form-urlencoded",
            headers={"origin": "http://testserver:8080", "x-forwarded-host": "testserver:8080"},
        )
        refused = give()
        self.assertEqual((refused.status_code, "$http_host" in refused.content.decode()), (403, True))
        for more in ({"USE_X_FORWARDED_HOST": True}, {"CSRF_TRUSTED_ORIGINS": ["http://testserver:8080"]}):
            with self.settings(**more):
                done = give()
            self.assertEqual((done.status_code, done.headers["location"]), (303, f"{root}/queue?name=a"))

    @override_settings(CALLBOARD={"WEB_NAME": "production", "WEB_COLOUR": "red", "STORE": "memory://of-the-admin"})
    def test_the_board_has_the_installation_s_name_and_gives_whole_files(self):
        self.sign_in("view_job")
        self.enterContext(mock.patch.object(django_board, "_board", cache(django_board._board.__wrapped__)))
        queue = callboard.connect("memory://of-the-admin")
        self.addCleanup(queue.close)
        queue.push_many([ship.bind([number], "", "", "") for number in range(3)])
        page = self.client.get("/admin/callboard/job/board/")
        self.assertContains(page, '<b class="installation">production</b>')
        self.assertContains(page, 'data-colour="red"')
        self.assertContains(self.client.get("/admin/callboard/job/board/jobs.csv?q=state:ready"), "admin_ship", count=3)

    def test_long_list_is_paged(self):
        self.sign_in("view_job")
        self.queue.push_many([tasks.shelve.bind(number) for number in range(150)])
        page = self.client.get("/admin/callboard/job/?name=shelve")
        self.assertEqual(len(page.context["jobs"]), 100)
        following = page.context["following"]
        self.assertContains(page, f"?name=shelve&amp;before={following}")
        self.assertEqual(len(self.client.get(f"/admin/callboard/job/?before={following}").context["jobs"]), 50)

    def test_arguments_may_be_named_as_the_methods_of_a_dict(self):
        self.sign_in("view_job")
        job_id = ship.push(items=[11], keys="k1", values="v1", get="g1")
        for page in ("", f"{job_id}/change/"):
            for value in ("[11]", "k1", "v1", "g1"):
                self.assertContains(self.client.get(f"/admin/callboard/job/{page}"), value)

    def test_unreachable_store_is_reported(self):
        self.sign_in("view_job")
        with mock.patch.object(self.queue.store, "job", side_effect=callboard.StoreUnavailable("it is away")):
            self.assertContains(self.client.get("/admin/callboard/job/1/change/", follow=True), "is away")

    @override_settings(LANGUAGE_CODE="de")
    def test_django_s_words_are_in_the_user_s_language(self):
        self.sign_in("view_job")
        for word in (">Start<", "Suchen", ">Alle<"):
            self.assertContains(self.client.get("/admin/callboard/job/"), word)

    def test_no_page_holds_the_lock_of_atomic_requests(self):
        for page in ("job/board/order", "cronentry/add/", "cronentry/act/"):
            self.assertEqual(resolve(f"/admin/callboard/{page}").func._non_atomic_requests, {"default", "other"})

    def test_a_login_of_the_project_s_own_has_its_connections_closed(self):
        """As Django does it around a request: one that has broken would stay so."""
        used = []

        def login(_request):
            connections["other"].ensure_connection()
            used.append(connections["other"])
            return "ada", "read"

        board = callboard.web.app(f"memory://{uuid.uuid4().hex}", login=login)
        self.enterContext(mock.patch.object(django_board, "_board", return_value=board))
        self.sign_in("view_job")
        self.assertEqual(self.client.get("/admin/callboard/job/board/").status_code, 200)
        self.assertEqual([one.connection for one in used], [None])
