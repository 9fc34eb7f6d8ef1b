"""The environment that jobs see, and the settings that callboard still finds in their process."""

from __future__ import annotations

import pytest

from callboard.backends import job_secrets as jobsecrets
from callboard.config.addresses import meant_address, service_of
from callboard.config.drivers import redis_address
from callboard.config.environment_keys import job_secrets, secret_of_environment
from callboard.core.errors import InvalidArgument, UnknownOption

NODE = {
    "CALLBOARD_STORE": "'Redis://u:one@h:1/0?name=x'",
    "CALLBOARD_CLUSTER": "consul://two@h",
    "HOME": "/home/shop",
    "CALLBOARD_CLUSTER_KEY": "three",
    "CALLBOARD_PAYLOAD_KEY": "four",
    "QUEUE_REDIS_PASSWORD": "five",
    "QUEUE_DATABASE_CONNECTION": "postgresql://u@h/d?password=six",
    "CALLBOARD_NODE_STORE": "sqlite:////shop/jobs.db",
}
SEEN = {
    "CALLBOARD_STORE": "redis://u:***@h:1/0?name=x",
    "CALLBOARD_CLUSTER": "consul://***@h",
    "HOME": "/home/shop",
    "QUEUE_DATABASE_CONNECTION": "postgresql://u@h/d?password=***",
    "CALLBOARD_NODE_STORE": "sqlite:////shop/jobs.db",
}


@pytest.fixture
def environ(monkeypatch):
    """A job's process of that node."""
    secrets, found = job_secrets(NODE, ()), dict(NODE)
    jobsecrets.hide(found, secrets)
    for name in NODE:
        monkeypatch.delenv(name, raising=False)
    for name, value in found.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(jobsecrets, "_secrets", {})
    monkeypatch.setattr(jobsecrets, "_addresses", {})
    yield found
    jobsecrets.keep({})


def test_jobs_see_no_secret_and_callboard_finds_each(environ):
    assert environ == SEEN
    with pytest.raises(InvalidArgument, match="job_secrets names the variable"):
        service_of(meant_address(environ["CALLBOARD_STORE"]), "store")  # as in a program that a job starts
    jobsecrets.keep(job_secrets(NODE, ()))
    assert meant_address(environ["CALLBOARD_STORE"]) == "redis://u:one@h:1/0?name=x"
    assert meant_address("redis://u:***@h:1/3") == "redis://u:one@h:1/3"
    assert meant_address("redis://u:***@other:1/3") == "redis://u:***@other:1/3"
    assert meant_address(environ["QUEUE_DATABASE_CONNECTION"]) == NODE["QUEUE_DATABASE_CONNECTION"]
    assert secret_of_environment("CALLBOARD_CLUSTER_KEY") == "three"
    assert redis_address(jobsecrets.environment()) == "redis://:five@localhost:6379/0"


def test_variable_set_by_a_job_is_kept(environ, monkeypatch):
    jobsecrets.keep(job_secrets(NODE, ()))
    monkeypatch.setenv("CALLBOARD_STORE", "sqlite:///own.db")
    monkeypatch.setenv("CALLBOARD_CLUSTER_KEY", "its own")
    assert jobsecrets.variable("CALLBOARD_STORE") == "sqlite:///own.db"
    assert secret_of_environment("CALLBOARD_CLUSTER_KEY") == "its own"
    assert environ["HOME"] == jobsecrets.variable("HOME")


def test_a_variable_is_hidden_unless_it_is_asked_for():
    assert "CALLBOARD_STORE" not in job_secrets(NODE, ["CALLBOARD_STORE"])
    with pytest.raises(UnknownOption, match=r"'CALLBOARD_STOER'.*did you mean 'CALLBOARD_STORE'"):
        job_secrets(NODE, ["CALLBOARD_STOER"])
