"""Which nodes are too old to work beside this version."""

import pytest

from callboard.config.version import VERSION
from callboard.core.cluster.outdated import describe_outdated, outdated
from callboard.core.records import NodeInfo, SessionView


def session(version, name="n"):
    return SessionView(1, NodeInfo(name, name, "host", version=version), 0, 5.0, ())


@pytest.mark.parametrize("version", ["0.2.0.dev0", "1.0.0", "1.4.0", "1.4.11"])
def test_a_release_before_the_last_is_outdated(version):
    assert outdated([session(VERSION), session(version)]) == [session(version)]


@pytest.mark.parametrize(
    "version", ["1.5.0", "1.5.1", "1.10.0", VERSION, "3.0.0", "", pytest.param("9" * 5_000, id="huge")]
)
def test_no_other_version_is(version):
    assert outdated([session(version)]) == []


def test_the_first_ten_nodes_are_named():
    text = describe_outdated([session("1.4.0", f"n{number:02}") for number in reversed(range(12))])
    assert ": n00 (1.4.0, on host), n01 (" in text
    assert text.endswith("n09 (1.4.0, on host) and 2 more. Stop them, or upgrade them to 1.5.0 first")
