"""pretalx: its outbox sends by a task that reports progress, and sends a further task for each mail."""

import subprocess

import django
import pytest
import requests
from appkit import CSRF, SITE, SLOTS, MailServer, Node, WebServer, command, eventually, failed_when_idle, serving
from django.conf import settings
from django.test import Client
from django.utils.timezone import localdate
from django_scopes import scopes_disabled

settings.STORAGES["staticfiles"]["BACKEND"] = "django.contrib.staticfiles.storage.StaticFilesStorage"  # needs no build
django.setup()

from pretalx.common.models.settings import GlobalSettings
from pretalx.event.domain.event import create_event
from pretalx.event.domain.organiser import create_organiser_with_team
from pretalx.person.models import User
from pretalx.wsgi import application

SPEAKERS = [f"speaker{number:02}@talks.test" for number in range(12)]


@pytest.fixture(scope="module", autouse=True)
def node():
    GlobalSettings().settings.update_check_enabled = False
    with (
        scopes_disabled(),
        serving(WebServer(application)),
        Node(
            f"callboard node --celery pretalx.celery_app --queue celery:{SLOTS}",
            f"celery -A pretalx.celery_app worker -l info -c {SLOTS}",
        ) as started,
    ):
        yield started


@pytest.fixture(scope="module")
def event():
    user = User.objects.create(email="chair@talks.test", name="Chair", is_administrator=True)
    organiser = create_organiser_with_team(name="Talks", slug="talks", users=[user])[0]
    return create_event(
        organiser=organiser,
        locales=["en"],
        name="Talks",
        slug="talks",
        email=user.email,
        date_from=localdate(),
        date_to=localdate(),
    )


@pytest.fixture
def browser(event):
    client = Client()
    client.force_login(User.objects.get(email=event.email))
    with requests.Session() as session:
        session.cookies.update({"pretalx_session": client.session.session_key, "pretalx_csrftoken": CSRF})
        yield session


def send_outbox(browser, event) -> str:
    """Queue a mail to each speaker, press "send all", and return the address of the progress page."""
    for speaker in SPEAKERS:
        event.queued_mails.create(to=speaker, subject="Accepted", text="Welcome", locale="en")
    answer = browser.post(SITE + event.orga_urls.send_outbox, {"csrfmiddlewaretoken": CSRF}, allow_redirects=False)
    return SITE + answer.headers["Location"]


def test_the_outbox_is_sent(browser, event):
    with serving(MailServer()) as mail:
        progress = send_outbox(browser, event)
        eventually(lambda: "HX-Redirect" in browser.get(progress, headers={"HX-Request": "true"}).headers, "its end")
        assert failed_when_idle() == []
    assert sorted(mail.recipients) == SPEAKERS


def test_its_system_check_and_admin_page_can_read_the_queue(browser):
    subprocess.run(["python", "-m", "pretalx", "check"], check=True)
    assert browser.get(f"{SITE}/orga/admin/", allow_redirects=False).status_code == 200


def test_across_a_deploy_each_mail_is_sent_once(browser, event, node):
    with serving(MailServer()) as mail:
        with mail.deploying(node):
            send_outbox(browser, event)
        assert failed_when_idle() == []
    assert sorted(mail.recipients) == SPEAKERS


def test_after_a_kill_one_command_sends_the_interrupted_mails(browser, event, node):
    with serving(MailServer()) as mail:
        with mail.killing(node, after=4):
            send_outbox(browser, event)
        assert len(failed_when_idle()) == SLOTS
        assert sorted(mail.recipients + mail.stalled) == SPEAKERS
        command("failed", "retry", "--all")
        assert failed_when_idle() == []
    assert sorted(mail.recipients) == SPEAKERS
    assert set(event.queued_mails.values_list("state", flat=True)) == {"sent"}
