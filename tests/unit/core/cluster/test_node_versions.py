"""Which releases have a feature."""

import pytest

from callboard.config.version import VERSION
from callboard.core.cluster.versions import Feature, nodes_without, supports
from callboard.core.records import NodeInfo, SessionView


@pytest.mark.parametrize(
    ("feature", "last_without", "first_with"),
    [
        (Feature.SMALL_PAGES, "0.2.0", "0.3.0"),
        (Feature.RETENTION_RULES, "1.0.9", "1.1.0"),
        (Feature.WORKFLOW_EVENTS, "1.0.0", "1.1.0"),
        (Feature.PREFETCH_ANY_JOB, "1.2.0", "1.3.0"),
        (Feature.DELIVERIES, "1.2.11", "1.3.0rc1"),
    ],
)
def test_a_feature_begins_with_its_release(feature, last_without, first_with):
    assert not supports(last_without, feature)
    assert all(supports(version, feature) for version in (first_with, VERSION, "1.10.0", "2.0.0"))


@pytest.mark.parametrize("version", ["", "next", "9" * 5_000 + ".1"], ids=["none", "word", "huge"])
def test_the_caller_decides_about_an_unknown_version(version):
    assert supports(version, Feature.DELIVERIES)
    assert not supports(version, Feature.DELIVERIES, if_unknown=False)


def test_one_new_node_does_not_hide_the_old_ones():
    versions = {"new": "1.3.0", "old": "1.2.0"}
    sessions = [SessionView(1, NodeInfo(node, node, version=version), 0, 5.0, ()) for node, version in versions.items()]
    assert nodes_without(Feature.PREFETCH_ANY_JOB, sessions) == ["old"]
