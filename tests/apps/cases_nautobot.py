"""Nautobot: its own serializer, result backend, scheduler and remote control commands."""

import subprocess
from datetime import timedelta

import nautobot_celery  # noqa: F401 - sets Django up

# isort: split
import pytest
import requests
from appkit import SITE, SLOTS, Node, WebServer, command, eventually, failed_when_idle, serving
from django.contrib.contenttypes.models import ContentType
from django.core.wsgi import get_wsgi_application
from django.test import Client
from django.utils.timezone import now
from nautobot.extras.models import GitRepository, Job, JobResult
from nautobot.users.models import Token, User

GREETING_JOB = """
from nautobot.apps.jobs import Job, register_jobs

class Greet(Job):
    def run(self):
        return "hello"

register_jobs(Greet)
"""


@pytest.fixture(scope="module", autouse=True)
def node():
    with Node(
        f"callboard node --celery nautobot_celery --beat --queue default:{SLOTS}",
        f"nautobot-server celery worker --loglevel INFO --beat --concurrency {SLOTS}",
    ) as started:
        yield started


@pytest.fixture(scope="module")
def api():
    token = Token.objects.create(user=User.objects.create(username="admin", is_superuser=True, is_staff=True))
    Job.objects.update(has_sensitive_variables=False)  # or they can't be scheduled
    with serving(WebServer(get_wsgi_application())), requests.Session() as session:
        session.headers["Authorization"] = f"Token {token.key}"
        post(session, "dcim/manufacturers", name="Acme")
        yield session


def post(api, path: str, **fields) -> dict:
    answer = api.post(f"{SITE}/api/{path}/", json=fields)
    assert answer.ok, answer.text
    return answer.json()


def export(api, **fields) -> dict:
    data = {"content_type": ContentType.objects.get(model="manufacturer").pk, "export_format": "csv"}
    return post(api, f"extras/jobs/{Job.objects.get(job_class_name='ExportObjectList').pk}/run", data=data, **fields)


def succeeded(**which) -> JobResult:
    """Wait for the one job that matches."""
    eventually(JobResult.objects.filter(**which, status__in=["SUCCESS", "FAILURE"]).exists, "the job's end")
    result = JobResult.objects.get(**which)
    assert result.status == "SUCCESS", result.traceback
    return result


def test_a_job_leaves_its_log_and_its_file(api):
    result = succeeded(pk=export(api)["job_result"]["id"])
    assert result.job_log_entries.filter(message__contains="Exporting 1 object").exists()
    assert b"Acme" in result.files.get().file.read()


def test_the_node_counts_as_a_worker(api):
    assert api.get(f"{SITE}/api/status/").json()["celery-workers-running"] == 1
    browser = Client(SERVER_NAME="localhost")
    browser.force_login(User.objects.get(username="admin"))
    assert b"celery@" in browser.get("/worker-status/").content


def test_a_scheduled_job_runs_once_though_beat_is_killed_before(api, node):
    due = now() + timedelta(seconds=30)
    entry = export(api, schedule={"name": "soon", "interval": "future", "start_time": due.isoformat()})
    node.kill()
    node.start()
    assert succeeded(scheduled_job=entry["scheduled_job"]["id"]).date_done >= due
    assert failed_when_idle() == []


def test_a_deploy_waits_for_a_job(api, node):
    with node.terminated_at_write_to("extras_fileproxy"):
        result_id = export(api)["job_result"]["id"]
    assert b"Acme" in succeeded(pk=result_id).files.get().file.read()


def test_a_killed_job_fails_and_one_command_repeats_it(api, node):
    with node.killed_at_write_to("extras_fileproxy"):
        result_id = export(api)["job_result"]["id"]
    assert failed_when_idle() == ["nautobot.extras.jobs.run_job"]
    assert JobResult.objects.get(pk=result_id).status == "FAILURE"
    command("failed", "retry", "--all")
    assert failed_when_idle() == []
    assert b"Acme" in succeeded(pk=result_id).files.get().file.read()


def test_a_job_from_a_git_repository_runs_its_latest_commit(api, tmp_path):
    """The sync broadcasts a remote control command of Nautobot's own."""
    (tmp_path / "__init__.py").touch()
    repository = GitRepository.objects.create(
        name="Greetings", slug="greetings", remote_url=tmp_path.as_uri(), provided_contents=["extras.job"]
    )
    for word in ("hello", "good morning"):
        (tmp_path / "jobs.py").write_text(GREETING_JOB.replace("hello", word))
        for line in ("init -b main", "add .", "-c user.name=tests -c user.email=tests@net.test commit -m Greet"):
            subprocess.run(["git", *line.split()], cwd=tmp_path, check=True)
        succeeded(pk=post(api, f"extras/git-repositories/{repository.pk}/sync")["job_result"]["id"])
        jobs = Job.objects.filter(job_class_name="Greet")
        jobs.update(enabled=True)
        runs = [post(api, f"extras/jobs/{jobs.get().pk}/run", data={}) for _ in range(2 * SLOTS)]
        assert {succeeded(pk=run["job_result"]["id"]).result for run in runs} == {word}
