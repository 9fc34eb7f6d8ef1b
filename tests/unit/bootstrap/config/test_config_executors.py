"""An executor for each pool, from flags, variables, files and `WorkerConfig`."""

from types import SimpleNamespace

import pytest

import callboard
from callboard.cli.celery_apps import with_app_settings
from callboard.config.sources import Config

NODE = {"app": ("shop",), "queues": ("default:4", "model:32", "hooks=1,api=3:300")}


def config(folder, flags=(), variable="", toml=""):
    (folder / "callboard.toml").write_text(toml)
    return Config({**NODE, "executor": flags}, {"CALLBOARD_EXECUTOR": variable}, folder)


def executors(source):
    settings = source.node_settings()
    return [settings.executor_of(pool) for pool in settings.config().pools]


@pytest.mark.parametrize(
    "given",
    [
        {"flags": ("model=thread", "api=asyncio")},
        {"flags": ("default=process", "asyncio", "thread", "hooks=asyncio")},
        {"flags": ("model = Thread, api=asyncio",)},
        {"variable": "model=thread api=asyncio"},
        {"toml": 'executor = ["process", "model=thread", "api=asyncio"]'},
        {"toml": '[executor]\nmodel = "thread"\napi = "asyncio"'},
        {"flags": ("api=asyncio",), "variable": "default=process", "toml": 'executor = ["thread", "api=process"]'},
        {"flags": ("process",), "variable": "unread", "toml": 'executor = "asyncio model=thread api=asyncio"'},
    ],
)
def test_each_pool_gets_its_executor(tmp_path, given):
    assert executors(config(tmp_path, **given)) == ["process", "thread", "asyncio"]


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"flags": ("model=threads",)}, "did you mean 'thread'"),
        ({"flags": ("model:thread",)}, "QUEUE=EXECUTOR"),
        ({"flags": ("=thread",)}, "the queue in --executor"),
        ({"flags": ("",)}, "can't be ''"),
        ({"flags": ("hooks=thread", "api=asyncio")}, "different executors for one pool"),
        ({"toml": "executor = 3"}, "executor in callboard.toml can't be"),
    ],
)
def test_a_mistake_is_named(tmp_path, given, message):
    with pytest.raises(callboard.UsageError, match=message):
        executors(config(tmp_path, **given))


def test_an_unserved_queue_is_an_error_only_in_a_flag(tmp_path):
    config(tmp_path, variable="gpu=thread", toml='executor = "mail=thread"').check_executor_flags()
    with pytest.raises(callboard.InvalidArgument, match=r"does not serve \(did you mean 'model'"):
        config(tmp_path, flags=("models=thread",)).check_executor_flags()


def test_a_celery_app_gives_the_default_beside_a_flag_for_one_pool():
    app = SimpleNamespace(django={}, app={"executor": "thread"})
    merged = with_app_settings({**NODE, "executor": ("api=asyncio",)}, app, print)
    assert executors(merged) == ["thread", "thread", "asyncio"]


def worker(queues=None, **options):
    settings = callboard.WorkerConfig(app=("shop",), **options)
    return callboard.Worker(callboard.testing.memory_queue(), settings, queues=queues)


def test_a_worker_s_queue_with_its_own_pool_leaves_the_shared_one():
    made = worker(["default", "model"], timeout=7, pools={"model": 32}, executors={"model": "thread"})
    pools = [(pool.name, len(pool.queues), pool.slots, pool.timeout_s) for pool in made.node_settings().pools]
    assert pools == [("default", 1, 5, 7), ("model", 1, 32, 7)]
    assert executors(made) == ["process", "thread"]
    assert [pool.slots for pool in worker(pools={"default": 2}).node_settings().pools] == [2]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"executors": {"model": "thread"}}, "add it to pools"),
        ({"executors": "thread"}, "write executor='thread'"),
        ({"executor": {"model": "thread"}}, "write executors="),
        ({"pools": ["model:32"]}, "a dict of slots"),
        ({"pools": {"model": -1}}, r"pools\['model'\]"),
    ],
)
def test_a_worker_refuses_a_mistake_before_it_starts(options, message):
    with pytest.raises(callboard.InvalidArgument, match=message):
        worker(**options)
