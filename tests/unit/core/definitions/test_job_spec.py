"""The job specs that nodes publish and programs read, also across neighbouring versions."""

from __future__ import annotations

from dataclasses import asdict

from callboard.core.cluster.socket_messages import AskJobs, KnownJobs
from callboard.core.codec import encode
from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.options import JobOptions, Unique
from callboard.core.messages import decode_message, encode_message
from callboard.core.records import Backoff
from callboard.runtime.control_server import known_jobs

FULL = JobSpec(
    "mail",
    ("to", "n"),
    ("to",),
    JobOptions(
        queue="emails",
        delay_s=1.0,
        max_attempts=4,
        timeout_s=9.0,
        backoff=Backoff(1.0, 2.0),
        priority=-3,
        unique=Unique("k", period=60.0),
        at_most_once=None,
        expires_s=90.0,
        result_ttl_s=0.0,
        tags=("a", "b"),
    ),
    has_failed_hook=True,
    open_ended=True,
    doc="Mail.",
)


def test_client_receives_the_whole_job_spec():
    assert decode_message(encode_message(known_jobs((FULL,), AskJobs()))) == KnownJobs((FULL,))


def test_extra_fields_of_a_newer_node_are_ignored():
    fields = asdict(FULL) | {"colour": "red"}
    fields["options"]["debounce"] = 5
    answer = decode_message(encode([95, {"specs": [fields]}]))
    assert answer.specs == (FULL,)
