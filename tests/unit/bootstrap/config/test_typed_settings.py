"""Values as people type and save them: the same result as a clean one, or a message that names the cause."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from callboard.cli.options import Seconds
from callboard.config import files
from callboard.config.addresses import canonical_url
from callboard.config.files import is_private_file, read_secret
from callboard.config.settings import parse_pool
from callboard.config.sources import Config
from callboard.core.config import DEFAULT_SLOTS, queue_flag
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.records import QueueShare
from callboard.core.text.typed import bare, bare_address, decoded, duration_s

TYPED = ["{}\r", "{}\n", "{}\r\n", " {} ", "\ufeff{}", '"{}"', "'{}'", "\ufeff'{}'\r\n", "{}\u00a0", "{}\u200b"]
"""From a .env file of Windows, a shell, an editor, a container's --env-file, a page that was copied from."""


@pytest.mark.parametrize("form", TYPED)
def test_padding_around_a_value_is_stripped(form: str):
    assert bare(form.format("jobs db")) == "jobs db"
    assert bare_address(form.format("SQLite:///Jobs.db")) == "sqlite:///Jobs.db"


@pytest.mark.parametrize("text", ["", "'", '"', "'a\"", "it's", "a''b"])
def test_other_quotes_stay(text: str):
    assert bare(text) == text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_text_file_says_its_encoding(encoding: str):
    assert decoded("größe = 1\n".encode(encoding)) == "größe = 1\n"


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("10s", 10.0),
        ("5m", 300.0),
        ("5 min", 300.0),
        ("1h30m", 5_400.0),
        ("2D", 172_800.0),
        ("250ms", 0.25),
        ("1.5h", 5_400.0),
        ("10", None),
        ("soon", None),
        ("10x", None),
        ("5m later", None),
        ("", None),
        ("-5s", None),
    ],
)
def test_times_with_units(text: str, number: float | None):
    assert duration_s(text) == number


def test_a_flags_time():
    assert [Seconds().convert(text, None, None) for text in ("5m", "10", "0.5", 3)] == [300.0, 10.0, 0.5, 3.0]
    for text in ("10x", "nan", "inf"):
        with pytest.raises(Exception, match=text):
            Seconds().convert(text, None, None)


# Settings -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", TYPED)
def test_variables_as_containers_and_windows_give_them(form: str, tmp_path: Path):
    given = {
        "STORE": "SQLITE:///jobs.db",
        "LOG_LEVEL": "INFO",
        "LEASE_TTL": "10s",
        "QUEUES": "emails:3",
        "APP": "jobs",
        "MAX_ATTEMPTS": "4",
        "NODE_ID": "",
    }
    found = Config({}, {f"CALLBOARD_{name}": form.format(value) for name, value in given.items()}, tmp_path)
    assert (found.store, found.get("log_level"), found.get("lease_ttl")) == ("sqlite:///jobs.db", "info", 10.0)
    assert (found.get("queues"), found.get("app"), found.get("max_attempts")) == (("emails:3",), ("jobs",), 4)
    assert found.source("node_id") == "default"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_settings_file_with_a_byte_order_mark(encoding: str, tmp_path: Path):
    text = '# größe\r\nstore = "sqlite:///jobs.db"\r\ntimeout = "5m"\r\n'
    (tmp_path / "callboard.toml").write_bytes(text.encode(encoding))
    found = Config({}, {}, tmp_path)
    assert (found.store, found.get("timeout")) == ("sqlite:///jobs.db", 300.0)


def test_settings_file_in_an_old_code_page_is_reported_with_the_line(tmp_path: Path):
    (tmp_path / "callboard.toml").write_bytes("\n\n# größe".encode("cp1252"))
    with pytest.raises(InvalidArgument, match=r"not in UTF-8 \(line 3\): save it in that encoding"):
        Config({}, {}, tmp_path)


def test_ten_slots_however_they_are_written():
    for text in ("emails:10", "emails=10", " emails : 10 ", '"emails:10"'):
        pool = parse_pool(text)
        assert (pool.queues, pool.slots) == ((QueueShare("emails"),), 10), text
    assert parse_pool("emails=3,default=1").queues == (QueueShare("emails", 3), QueueShare("default"))


@pytest.mark.parametrize(
    "text",
    [
        "emails:10 default:4",
        "emails: 10 default :4",
        "emails:10,default:4",
        "emails:10, default:4",
        "emails=10 default = 4",
    ],
)
def test_several_queues_in_a_variable(text: str, tmp_path: Path):
    pools = Config({"app": ("shop",)}, {"CALLBOARD_QUEUES": text}, tmp_path).node_settings().pools
    assert [(pool.queues, pool.slots) for pool in pools] == [
        ((QueueShare("emails"),), 10),
        ((QueueShare("default"),), 4),
    ]


def test_queues_that_share_slots_in_a_variable(tmp_path: Path):
    pools = Config({}, {"CALLBOARD_QUEUES": "a=3, b = 1: 4 c"}, tmp_path).pools
    assert [(pool.queues, pool.slots) for pool in pools] == [
        ((QueueShare("a", 3), QueueShare("b")), 4),
        ((QueueShare("c"),), DEFAULT_SLOTS),
    ]


# Secrets in files -----------------------------------------------------------------------------------------------------


def test_a_secret_with_a_byte_order_mark(tmp_path: Path):
    secret = tmp_path / "secret"
    secret.write_bytes("\ufeffpostgresql://u:p@127.0.0.1/x\r\n".encode())
    secret.chmod(0o600)
    assert read_secret(secret, "store_file") == "postgresql://u:p@127.0.0.1/x"


@pytest.mark.parametrize(
    ("owner", "mode", "fine"),
    [
        (0, 0o440, True),
        (0, 0o640, True),
        (0, 0o444, True),
        (1000, 0o444, False),
        (0, 0o460, False),
        (0, 0o644, False),
        (1000, 0o400, True),
        (1000, 0o440, False),
        (1001, 0o400, False),
    ],
)
def test_secret_file_permissions_are_checked(owner: int, mode: int, fine: bool, monkeypatch: pytest.MonkeyPatch):  # noqa: FBT001 - a parameter of the test
    """Containers get theirs from root, for their group."""

    assert accepts_file(monkeypatch, "/srv/store", owner, mode, 0) is fine


@pytest.mark.parametrize(
    ("name", "mode", "mount_flags", "fine"),
    [
        ("/srv/store", 0o644, os.ST_RDONLY, True),
        ("/srv/store", 0o666, os.ST_RDONLY, False),
        ("/run/secrets/store", 0o644, 0, True),
        ("/run/secrets/../store", 0o644, 0, False),
    ],
)
def test_secret_files_as_platforms_mount_them(name, mode, mount_flags, fine, monkeypatch):
    assert accepts_file(monkeypatch, name, 0, mode, mount_flags) is fine


def accepts_file(monkeypatch, name, owner, mode, mount_flags):
    status = os.stat_result((0o100000 | mode, 1, 1, 1, owner, 1000, 5, 0, 0, 0))
    monkeypatch.setattr(files, "user_id", lambda: 1000)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=mount_flags))
    return is_private_file(SimpleNamespace(stat=lambda: status, resolve=lambda: Path(os.path.normpath(name))))


# Addresses ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("sqlite:///jobs.db?tabel=shop", r"no option 'tabel' \(did you mean 'table'\?\)"),
        ("sqlite:///jobs.db?mode=ro", "no option 'mode'; it has table"),
        ("sqlite:///jobs.db?table=a&tabel=b", "no option 'tabel'"),
        ("sqlite:///:memory:", "use memory://"),
        ("sqlite:///file::memory:?cache=shared", "use memory://"),
        ("sqlite:///file:x?mode=memory", "use memory://"),
        ("memory://?table=shop", "no option 'table'"),
    ],
)
def test_value_that_would_become_a_file_name_is_refused(url: str, message: str):
    with pytest.raises(UnknownOption, match=message):
        canonical_url(url)


def test_an_option_that_is_known_stays():
    assert canonical_url(" SQLITE:////srv/jobs.db?table=shop\r") == "sqlite:////srv/jobs.db?table=shop"


@pytest.mark.parametrize("name", ["emails", "shard:1", "shard:eu", "a:1:2", "a:"])
def test_any_queue_name_can_be_served(name: str, tmp_path: Path):
    for text in (
        queue_flag(name).removeprefix("--queue "),
        f"{name}:5",
        f"{name}=5",
        f"{name}=1,b:2=1:5",
        f"{name}=1,b:2=1",
    ):
        (pool,) = Config({}, {"CALLBOARD_QUEUES": text}, tmp_path).pools
        assert (pool.queues[0], pool.slots) == (QueueShare(name), 5), text


@pytest.mark.parametrize(("text", "remedy"), [("shard:eu", "shard:eu:10"), ("a:1,b:2", "a --queue of its own")])
def test_ambiguous_pool_is_refused_with_a_remedy(text: str, remedy: str):
    with pytest.raises(InvalidArgument, match=remedy):
        parse_pool(text)
