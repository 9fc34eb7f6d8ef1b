"""`callboard web` and `callboard node --web`: where they listen, and for whom."""

from __future__ import annotations

import re
from urllib.parse import urljoin

import pytest
from browser import board
from clikit import Place
from webkit import OURS, ask


@pytest.fixture
def place(tmp_path):
    place = Place(tmp_path)
    place.push("send_email", "--arg", "to=a")
    return place


@pytest.fixture
def users(place):
    """A file with a reader and an operator."""
    file = place.folder / "users"
    lines = [
        place.run("web", "user", name, "--role", role, stdin=f"{name}'s password\n").out
        for name, role in (("ada", "operate"), ("eve", "read"))
    ]
    file.write_text("# who may sign in\n" + "".join(lines))
    file.chmod(0o600)
    return file


def sign_in(url, name, password):
    code, headers, text = ask(f"{url}sign-in", {"name": name, "password": password}, **OURS)
    return code, (headers["set-cookie"] or "").partition(";")[0], text


@pytest.mark.ci
@pytest.mark.parametrize("address", ["0.0.0.0:0", "[::]:0"])
def test_public_address_requires_authentication(place, address):
    done = place.run("web", "--address", address)
    assert done.code == 2
    assert "has no authentication" in done.err
    node = place.run("node", "--web", "--app", "shop", CALLBOARD_WEB_ADDRESS=address)
    assert node.code == 2


@pytest.mark.slow
def test_web_command_explains_bad_input(place, users):
    assert place.run("web", "--address", "8400").code == 2
    assert "there is no store yet" in place.run("web", "--store", "sqlite:///none.db").err
    users.chmod(0o644)
    assert "chmod 600" in place.run("web", "--users", str(users)).err
    users.chmod(0o600)
    users.write_text("ada operate secret\n")
    done = place.run("web", "--users", str(users))
    assert "line 1: that is not a password hash" in done.err
    assert "secret" not in done.err
    with board(place) as url:
        port = re.search(r":(\d+)/", url)[1]
        done = place.run("web", "--address", f"127.0.0.1:{port}")
        assert (done.code, "can't be listened on" in done.err) == (3, True)


@pytest.mark.slow
def test_dashboard_is_read_only_by_default(place):
    pause = {"order": "pause", "queue": "emails", "sure": "yes"}
    with board(place) as url:
        assert "read only" in ask(url)[2]
        assert ask(f"{url}order", pause, **OURS)[0] == 403
        assert ask(url, Host="evil.example")[0] == 421
    with board(place, "--role", "operate") as url:
        assert ask(f"{url}order", pause, **OURS)[0] == 303
    assert place.status()["paused"] == ["emails"]


@pytest.mark.slow
def test_signing_in(place, users):
    with board(place, "--users", str(users)) as url:
        code, headers, _ = ask(url)
        assert (code, urljoin(url, headers["location"])) == (303, f"{url}sign-in")
        assert "Password" in ask(f"{url}sign-in")[2]
        assert ask(f"{url}sign-in", {"name": "ada", "password": "ada's password"})[0] == 403, "from nowhere"
        for name, password in (("ada", "eve's password"), ("nobody", ""), ("", ""), ("ada", "x" * 50_000)):
            code, cookie, text = sign_in(url, name, password)
            assert (code, cookie) == (403, "")
            assert "Wrong name or password" in text
            assert f'name="name" value="{name}"' in text
        _, ada, _ = sign_in(url, "ada", "ada's password")
        _, eve, _ = sign_in(url, "eve", "eve's password")
        assert "ada <i>operator</i>" in ask(url, Cookie=ada)[2]
        pause = {"order": "pause", "queue": "emails", "sure": "yes"}
        assert ask(f"{url}order", pause, Cookie=eve, **OURS)[0] == 403
        assert ask(f"{url}order", pause, Cookie=ada, **OURS)[0] == 303
        users.write_text("".join(line for line in users.open() if "eve" not in line))
        assert ask(url, Cookie=eve)[0] == 303, "who is taken out of the file is signed out"
        ask(f"{url}sign-out", {}, Cookie=ada, **OURS)
        assert ask(url, Cookie=ada)[0] == 303


@pytest.mark.slow
def test_proxy_names_the_user(place, users):
    with board(place, "--user-header", "X-Forwarded-User", "--role", "operate") as url:
        assert ask(url)[0] == 403
        assert "grace <i>operator</i>" in ask(url, X_Forwarded_User="grace")[2]
    with board(place, "--user-header", "X-Forwarded-User", "--users", str(users)) as url:
        assert "eve <i>read only</i>" in ask(url, X_Forwarded_User="eve")[2]
        assert ask(url, X_Forwarded_User="grace")[0] == 403
    with board(place, "--user-header", "X-Forwarded-User", "--proxy", "10.0.0.1") as url:
        assert ask(url, X_Forwarded_User="grace")[0] == 403, "this is not the proxy"


@pytest.mark.slow
def test_a_node_serves_it_too(place):
    with place.node("--web", CALLBOARD_WEB_ADDRESS="127.0.0.1:0") as node:
        url = node.wait_event("node.web")["url"]
        assert 'Nodes <b class="">1</b>' in ask(url)[2]
        port = re.search(r":(\d+)/", url)[1]
        with place.node("--web", "--node-id", "n2", CALLBOARD_WEB_ADDRESS=f"127.0.0.1:{port}") as other:
            assert "can't be listened on" in other.wait_event("node.web_failed")["error"]
