"""`celery worker` in unusual places, and with settings that are meant for another broker."""

from __future__ import annotations

import pytest
from brokerkit import WAIT_S, Project
from ownworkerkit import own_worker, sidecar_pid

pytestmark = pytest.mark.slow


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path) as project:
        yield project


def test_a_task_that_changes_its_folder_keeps_the_store(shop):
    shop.env["CALLBOARD_STORE"] = "sqlite:///callboard.db"
    (shop.folder / "build").mkdir()
    shop.append("@app.task\ndef move():\n    return os.chdir('build')")
    with own_worker(shop, "-c", "1"):
        assert shop("outcome((move.si() | add.si(1, 2))())") == 3
    assert not list((shop.folder / "build").iterdir())


def test_an_app_may_name_its_store_by_a_variable_of_its_own(shop):
    shop.env["CALLBOARD_STORE_URL"] = shop.env.pop("CALLBOARD_STORE")
    shop.append("import callboard\ncallboard.configure(os.environ['CALLBOARD_STORE_URL'])")
    with own_worker(shop, "-P", "solo"):
        assert shop("outcome(add.delay(1, 2))") == 3


def test_a_sidecar_has_the_workers_path_and_needs_no_folder_for_sockets(shop):
    (library := shop.folder / "library").mkdir()
    (library / "sitecustomize.py").write_text("from callboard.backends import runtime_dir\nruntime_dir.NAME_MAX = 100")
    shop.append(f"import sys\nsys.path.insert(0, {str(library)!r})")
    with own_worker(shop, "-P", "solo") as worker:
        assert shop("outcome(add.delay(1, 2))") == 3
        assert shop(f"app.control.ping(timeout={WAIT_S})") == [{"w1@shop": {"ok": "pong"}}]
        (session,) = shop.queue.store.sessions()
        assert session.info.socket == ""
        assert session.info.node != f"w1@shop-{session.info.pid}", "equal containers have equal pids"
        assert "XDG_RUNTIME_DIR must be an absolute path of up to" in worker.log


def test_ignored_options_are_named_and_stored_bindings_can_be_removed(shop):
    shop.configure(
        broker_transport_options={"visibility_timeout": 5, "max_retries": 1, "queue_order_strategy": "sorted"}
    )
    with own_worker(shop, "-P", "solo") as worker:
        assert "have no effect on callboard: visibility_timeout\n" in worker.log
        sidecar = sidecar_pid(shop)
        for queue in ("unbound", "deleted"):
            shop(f"app.control.add_consumer({queue!r}, 'news', 'topic', 'feed.#')")
            shop(f"outcome(now.apply_async(queue={queue!r}))")
        assert sidecar_pid(shop) == sidecar
    shop("app.connection().channel().queue_unbind('unbound', 'news', 'feed.#')")
    shop("app.connection().channel().queue_delete('deleted')")
    shop("now.apply_async(exchange='news', routing_key='feed.a')")
    assert [job.queue for job in shop.queue.jobs(state="ready")] == ["feeds"]


def test_another_broker_transport_is_named(shop):
    shop.configure(broker_transport="memory")
    assert (
        "broker_transport='memory' overrides" in shop.python("-c", "from broker_app import app; app.finalize()").stderr
    )


def test_a_node_serves_the_queue_that_a_signal_adds(shop):
    shop.append("""
@signals.celeryd_after_setup.connect
def add_queue(instance, **_):
    instance.app.amqp.queues.select_add("own")

expected.throws = KeyError
""")
    with shop.worker():
        assert shop.wait_state(shop("expected.apply_async(queue='own')"), "completed").result == "KeyError: 'k'"
