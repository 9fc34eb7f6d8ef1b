"""Each form of `task_routes`, and where exchanges and routing keys lead."""

from __future__ import annotations

import re
import sys
from types import MappingProxyType, SimpleNamespace

import pytest

from callboard.celery.exceptions import ImproperlyConfigured, Unsupported
from callboard.celery.routes import queue_of, routed, routers_of
from callboard.celery.settings import Settings


class Router:
    def route_for_task(self, task, *_):
        return {"queue": "objects"} if task == "a.b" else None


def router(name, *_, **__):
    return name.partition(".")[0]


@pytest.mark.parametrize(
    ("routes", "queue"),
    [
        ({"a.*": "pattern", "a.b": "name"}, "name"),
        (MappingProxyType({"a.*": {"queue": "mapping"}}), "mapping"),
        (([("x.*", "no"), (re.compile(r"a\."), {"queue": "pairs"}), ("*", "later")],), "pairs"),
        ({"a.?": "no glob"}, None),
        (({"a.b": {}}, {"*": "later"}), None),
        (Router(), "objects"),
        ([Router], "objects"),
        (("shop_routes.Router",), "objects"),
        ("shop_routes:router", "a"),
        (({"x": "no"}, "shop_routes.router"), "a"),
    ],
)
def test_the_first_router_that_answers_says_the_queue(routes, queue, monkeypatch):
    monkeypatch.setitem(sys.modules, "shop_routes", sys.modules[__name__])
    assert queue_of(routed(routes, "a.b", (), {}, {}, None), "celery") == queue


@pytest.mark.parametrize("routes", ["nowhere.router", "router", [5], ([("a", "b", "c")],)])
def test_unreadable_routes_are_reported(routes):
    with pytest.raises(ImproperlyConfigured, match="task_routes"):
        routers_of(routes)


MEDIA = SimpleNamespace(name="media")
QUEUES = (
    SimpleNamespace(name="feeds", routing_key="feed.#"),
    SimpleNamespace(name="videos", exchange=MEDIA, routing_key="media.video"),
    SimpleNamespace(name="images", bindings=[SimpleNamespace(exchange=MEDIA, routing_key="*.image")]),
)


@pytest.mark.parametrize(
    ("options", "queue"),
    [
        ({"routing_key": "feed.import.all"}, "feeds"),
        ({"routing_key": "feed"}, "feeds"),
        ({"exchange": "media", "routing_key": "media.video"}, "videos"),
        ({"routing_key": "small.image"}, "images"),
        ({"routing_key": "feeder"}, "feeder"),
        ({"queue": "own", "routing_key": "feed.import"}, "own"),
    ],
)
def test_a_routing_key_leads_to_the_queue_that_is_bound_to_it(options, queue):
    assert queue_of(options, "celery", QUEUES) == queue


def test_a_task_goes_to_one_queue():
    assert queue_of({"exchange": "media"}, "celery", {"videos": {"exchange": "media"}}) == "videos"
    with pytest.raises(Unsupported, match="lead to feeds, images"):
        queue_of({"routing_key": "feed.image"}, "celery", QUEUES)
    with pytest.raises(Unsupported, match="no Broadcast"):
        Settings().task_queues = (type("Broadcast", (), {})(),)
