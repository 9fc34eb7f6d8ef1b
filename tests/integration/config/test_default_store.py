"""The store that `function.push()` and `driver()` write to, also while another is unreachable."""

from __future__ import annotations

import socket
import sys
import threading

import pytest
from kit import eventually, in_child

import callboard
from callboard.config.local_defaults import cluster_beside
from callboard.connections.state import Framework, process

WAIT_S = 20.0


@callboard.job
def told_to(name: str) -> None:
    """Nothing."""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """The working directory of a program that has configured nothing yet."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(process, "configured", None)
    return tmp_path


@pytest.fixture
def url(folder):
    yield f"sqlite:///{folder}/named.db"
    callboard.connect(f"sqlite:///{folder}/named.db").close()


def test_the_address_may_stand_in_a_file_as_for_the_command_line(folder, url, monkeypatch):
    secret = folder / "store"
    secret.write_text(f"{url}\n")
    secret.chmod(0o600)
    monkeypatch.setenv("CALLBOARD_STORE_FILE", str(secret))
    job_id = told_to.push("Ada")
    assert callboard.connect(url).store.job(job_id) is not None
    assert not (folder / "callboard.db").exists()
    monkeypatch.setenv("CALLBOARD_STORE", url)
    with pytest.raises(callboard.InvalidArgument, match="both set"):
        told_to.push("Ada")


def test_a_program_finds_the_store_that_nodes_of_its_folder_serve(folder):
    """Also where it asks for a client, or starts a node of its own."""
    (folder / "callboard.toml").write_text('store = "sqlite:///jobs.db"\ncluster = "etcd://127.0.0.1:1"\n')
    url = f"sqlite:///{folder}/jobs.db"
    job_id = told_to.push("Ada")
    assert callboard.connect(url).store.job(job_id) is not None
    client = callboard.Client()
    assert (client.url, client.cluster) == (url, "etcd://127.0.0.1:1")
    client.close()
    assert callboard.DistributedQueue().url == url
    assert cluster_beside(url, None) == "etcd://127.0.0.1:1"
    assert cluster_beside(f"sqlite:///{folder}/other.db", None) == f"sqlite:///{folder}/other.db"
    callboard.connect(url).close()
    assert not (folder / "callboard.db").exists()


@pytest.mark.parametrize("address", ["{}\r", '"{}"', " {}\n"])
def test_the_address_as_an_env_file_gives_it(folder, url, address, monkeypatch):
    monkeypatch.setenv("CALLBOARD_STORE", address.format(url))
    assert callboard.connect(url).store.job(told_to.push("Ada")) is not None
    assert [path.name for path in folder.iterdir() if "named.db" not in path.name] == []


@pytest.mark.parametrize(
    ("address", "error"),
    [
        ("redis://127.0.0.1:1", callboard.StoreUnavailable),
        ("redsi://127.0.0.1:1", callboard.UnknownOption),
    ],
)
def test_configured_store_stays_the_default_while_unreachable(folder, address, error):
    for operation in (lambda: callboard.configure(address), lambda: told_to.push("Ada"), callboard.driver):
        with pytest.raises(error):
            operation()
    assert not (folder / "callboard.db").exists()


# While a store is being opened ----------------------------------------------------------------------------------------


class Opening:
    """Threads that connect to a Redis which takes connections and says nothing, until this hangs up."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"redis://127.0.0.1:{self.listener.getsockname()[1]}"
        self.errors: list[callboard.StoreUnavailable] = []
        self.threads = [threading.Thread(target=self._connect) for _ in range(3)]
        self.threads[0].start()
        self.taken = self.listener.accept()[0]
        for thread in self.threads[1:]:
            thread.start()

    def _connect(self) -> None:
        try:
            callboard.connect(self.address)
        except callboard.StoreUnavailable as error:
            self.errors.append(error)

    def all_wait_for_the_first(self) -> bool:
        """Return whether the others have come to where they wait."""
        frames = sys._current_frames()
        return all(frames[thread.ident].f_code.co_name == "wait" for thread in self.threads[1:])

    def hang_up(self) -> None:
        """The threads go on."""
        self.listener.close()
        self.taken.close()
        for thread in self.threads:
            thread.join(WAIT_S)


@pytest.fixture
def opening():
    opening = Opening()
    yield opening
    opening.hang_up()


def test_a_store_that_is_being_opened_holds_up_no_push_to_another(opening, url):
    callboard.configure(url)
    told_to.push("Ada")
    assert opening.errors == [], "it is still being opened"


def test_a_child_that_was_forked_meanwhile_pushes(opening, url):
    in_child(lambda: callboard.connect(url).push(told_to.bind("Ada")))
    assert opening.errors == [], "it is still being opened"
    assert callboard.connect(url).stats().total_jobs == 1


def test_all_waiters_for_one_store_get_the_error_at_once(opening):
    eventually(opening.all_wait_for_the_first, WAIT_S, "the others wait")
    opening.hang_up()
    assert len(opening.errors) == 3
    assert len(set(map(id, opening.errors))) == 1, "one attempt, not one behind the other"


def test_clients_follow_configure_even_if_made_before_it(folder, url):
    with callboard.Client() as early, callboard.Client("memory://other") as named:
        callboard.configure(url)
        with callboard.Client() as late:
            for client in (early, late):
                told_to.push("Ada")
                assert (client.url, client.purge("default")) == (url, 1)
        assert named.url == "memory://other"
    assert callboard.DistributedQueue().url == url
    assert not (folder / "callboard.db").exists()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("QUEUE_DRIVER", "memory"),
        ("QUEUE_DRIVER", "sync"),
        ("QUEUE_DATABASE_CONNECTION", "sqlite:///other.db"),
        ("QUEUE_DATABASE_TABLE", "other"),
    ],
)
def test_the_drivers_variables_do_not_divert_the_default_queue(url, monkeypatch, name, value):
    monkeypatch.setenv("CALLBOARD_STORE", url)
    monkeypatch.setenv(name, value)
    told_to.push("Ada")
    callboard.driver().push(told_to.bind("Grace"))
    assert callboard.connect(url).stats().total_jobs == 2
    with callboard.Client() as client:
        assert client.purge("default") == 2


def test_the_database_driver_is_on_the_default_store_unless_its_variable_names_one(folder, url, monkeypatch):
    callboard.configure(url)
    assert callboard.driver("database").url == url
    monkeypatch.setenv("QUEUE_DATABASE_CONNECTION", "sqlite:///other.db")
    with callboard.driver("database") as queue:
        assert queue.job(queue.push(told_to.bind("Ada"))).state == "ready"
        assert queue.url == f"sqlite:///{folder}/other.db"


def test_client_reads_a_frameworks_settings_at_first_use(url, monkeypatch):
    framework = Framework(pytest.fail, lambda queue: queue, lambda: None, dict)
    monkeypatch.setattr(process, "framework", framework)
    with callboard.Client() as client:
        monkeypatch.setattr(process, "framework", framework._replace(address=lambda: url))
        told_to.push("Ada")
        assert client.purge("default") == 1


def test_client_uses_the_addresses_that_are_assigned(url):
    callboard.connect(url).push(told_to.bind("Ada"))
    with callboard.Client("memory://other") as client:
        assert client.purge("default") == 0
        client.url, client.cluster = url, "memory://cluster"
        assert (client.url, client.cluster, client.purge("default")) == (url, "memory://cluster", 1)
        del client.url, client.cluster
        assert (client.url, client.cluster) == ("memory://other", None)
