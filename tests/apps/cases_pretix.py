"""pretix: five queues, tasks that views define, pages that poll for results, and mails with `acks_late`."""

from datetime import timedelta

import django
import pytest
import requests
from appkit import CSRF, SITE, SLOTS, MailServer, Node, WebServer, eventually, failed_when_idle, serving
from django.utils.timezone import now
from django_scopes import scopes_disabled

django.setup()

from pretix.base import metrics, models
from pretix.base.services.mail import retry_stuck_inflight_mails, retry_stuck_queued_mails
from pretix.base.settings import GlobalSettingsObject
from pretix.wsgi import application

API = f"{SITE}/api/v1/organizers/club/events/concert"
LOGIN = {"email": "owner@club.test", "password": "only for tests"}
QUEUES = "default=1,checkout=1,mail=1,background=1,notifications=1"


class Session(requests.Session):
    def request(self, *args, **options):
        return super().request(*args, **options, timeout=180)  # pretix patches in a short default


@pytest.fixture(scope="module", autouse=True)
def node():
    GlobalSettingsObject().settings.update_check_perform = False
    with (
        scopes_disabled(),
        serving(WebServer(application)),
        Node(
            f"callboard node --celery pretix.celery_app --queue {QUEUES}:{SLOTS}",
            f"celery -A pretix.celery_app worker -l info -c {SLOTS}",
        ) as started,
    ):
        yield started


@pytest.fixture(scope="module")
def event():
    organizer = models.Organizer.objects.create(name="Club", slug="club")
    made = organizer.events.create(
        name="Concert",
        slug="concert",
        live=True,
        currency="EUR",
        date_from=now() + timedelta(days=30),
        plugins="pretix.plugins.ticketoutputpdf",
    )
    made.settings.ticket_download = made.settings.ticketoutput_pdf__enabled = True
    made.settings.mail_attach_tickets = False
    for name, size in (("Ticket", 1000), ("Sold out", 0)):
        item = made.items.create(name=name, default_price=10, admission=True)
        made.quotas.create(name=name, size=size).items.add(item)
    team = organizer.teams.create(
        name="All", all_events=True, all_event_permissions=True, all_organizer_permissions=True
    )
    team.members.add(models.User.objects.create_user(**LOGIN, notifications_send=False))
    return made


@pytest.fixture
def api(event):
    with Session() as session:
        session.headers["Authorization"] = "Token " + event.organizer.teams.get().tokens.create(name="tests").token
        yield session


def post(browser, path: str, **fields):
    del browser.cookies["pretix_csrftoken"]
    return browser.post(
        SITE + path, {**fields, "csrfmiddlewaretoken": CSRF}, cookies={"pretix_csrftoken": CSRF}, allow_redirects=False
    )


def submit(browser, path: str, **fields) -> dict:
    """Send a form, and poll for its task's outcome as pretix's pages do."""
    first = post(browser, path, ajax=1, **fields).json()
    if first["ready"]:
        return first
    return eventually(lambda: (state := browser.get(SITE + first["check_url"]).json())["ready"] and state, path)


def order(api, event, email: str, **fields) -> str:
    answer = api.post(
        f"{API}/orders/",
        json={
            "email": email,
            "payment_provider": "manual",
            "locale": "en",
            "positions": [{"item": event.items.earliest("pk").pk}],
            **fields,
        },
    )
    assert answer.ok, answer.text
    return answer.json()["code"]


def test_a_fresh_node_runs_a_task_that_a_view_defines(event):
    with Session() as browser:
        post(browser, "/control/login", **LOGIN)
        outcome = submit(
            browser,
            "/control/event/club/concert/vouchers/bulk_add",
            max_usages=1,
            min_usages=1,
            codes="\n".join(f"CODE{number:04}" for number in range(20)),
            price_mode="none",
            itemvar=event.items.earliest("pk").pk,
        )
    assert (outcome["success"], event.vouchers.count()) == (True, 20)


def test_the_cart_gets_a_tasks_result_or_its_error(event):
    with Session() as browser:
        added, refused = (
            submit(browser, "/club/concert/cart/add", **{f"item_{item.pk}": 1}) for item in event.items.order_by("pk")
        )
    assert (added["success"], refused["success"]) == (True, False)
    assert "no longer available" in refused["message"]
    assert failed_when_idle() == [], "an error in `throws` is no failure"


def test_a_ticket_is_rendered_and_the_orders_are_exported(api, event):
    code = order(api, event, "buyer@club.test", status="p")
    eventually(lambda: api.get(f"{API}/orders/{code}/download/pdf/").content.startswith(b"%PDF"), "the ticket")
    export = api.post(f"{API}/exporters/orderlist/run/", json={"_format": "orders:default"}).json()["download"]
    eventually(lambda: "buyer@club.test" in api.get(export).text, "the export")


def test_across_a_deploy_each_mail_is_sent_once(api, event, node):
    guests = [f"early{number}@club.test" for number in range(6)]
    with serving(MailServer()) as mail:
        with mail.deploying(node):
            for guest in guests:
                order(api, event, guest, send_email=True)
        assert failed_when_idle() == []
    assert sorted(mail.recipients) == guests


def test_after_a_kill_each_mail_is_sent_once(api, event, node):
    guests = [f"guest{number:02}@club.test" for number in range(12)]
    with serving(MailServer()) as mail:
        with mail.killing(node, after=4):
            for guest in guests:
                order(api, event, guest, send_email=True)
            assert metrics.metric_values()["pretix_celery_tasks_queued_count"]['{queue="mail"}'] > 0
        assert failed_when_idle() == []
        assert sorted(mail.recipients + mail.stalled) == guests
        # pretix itself holds an interrupted mail back, until its cron job finds it an hour later.
        models.OutgoingMail.objects.filter(status="inflight").update(inflight_since=now() - timedelta(hours=2))
        retry_stuck_inflight_mails(None)
        retry_stuck_queued_mails(None)
        assert failed_when_idle() == []
    assert sorted(mail.recipients) == guests
