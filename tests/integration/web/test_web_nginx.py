"""The board in a real browser, behind a real nginx: below a path, on a port, over http and TLS."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import servers
from browser import board, browsers
from clikit import Place

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
HOST = "board.example.org"
BELOW = """
    location /ops/board/ {{ proxy_pass {board}; {more} }}
    location /hello {{ return 200; }}
"""


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make


@pytest.fixture
def place(tmp_path):
    place = Place(tmp_path)
    place.push("send_email", "--arg", "to=a")
    return place


@pytest.fixture
def users(place):
    file = place.folder / "users"
    file.write_text(place.run("web", "user", "ada", "--role", "operate", stdin="secret\n").out)
    file.chmod(0o600)
    return str(file)


def sign_in(window):
    window.one("[name=name]").type("ada")
    window.one("[name=password]").type("secret")
    window.click("main button", "Sign in")


def pause(window):
    """Pause the queue whose page is open."""
    window.click("button", "Pause")
    window.click("dialog button", "Pause")
    window.until("button", "Resume")


def keep(window, name):
    """Save a screenshot, if asked to."""
    if os.environ.get("CALLBOARD_LOOK"):
        window.picture(Path(os.environ["CALLBOARD_LOOK"], f"{name}.png"))


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_works_below_a_path_without_forwarded_headers(browser, place, users, scheme):
    """A link that was sent, signing in, a command, a refresh, and signing out."""
    more = "proxy_set_header Host $http_host;"
    with (
        board(place, "--users", users, "--host", HOST) as url,
        servers.nginx(BELOW.format(board=url, more=more)) as proxy,
    ):
        root = f"{scheme}://{HOST}:{proxy.port if scheme == 'http' else proxy.secure_port}/ops/board"
        window = browser(host=HOST)
        window.open(f"{root}/queue?name=emails")
        keep(window, f"{scheme}-sign-in")
        sign_in(window)
        window.until("h1", "emails")
        assert window.url == f"{root}/queue?name=emails"
        pause(window)
        place.run("resume", "emails")
        window.until("button", "Pause")
        keep(window, f"{scheme}-queue")
        window.click("nav a", "Jobs")
        window.until("h1, p", "job")
        assert window.url == f"{root}/jobs"
        cookie = next(one for one in window.ask("GET", "/cookie") if one["name"].startswith("callboard_session"))
        assert (cookie["path"], cookie["secure"]) == ("/ops/board", scheme == "https")
        window.click(".who button")
        window.until("h1", "Sign in")
        assert "session" not in str(window.ask("GET", "/cookie"))
        if scheme == "https":  # over http, Chromium says of each page that it ignores one of its headers
            assert window.complaints() == []


def test_command_behind_a_proxy_that_drops_the_port(browser, place):
    """The page names a remedy, and the remedy works."""
    asked = ("--role", "operate", "--host", HOST)
    with (
        board(place, *asked) as url,
        servers.nginx(BELOW.format(board=url, more="proxy_set_header Host $host;")) as proxy,
    ):
        window = browser(host=HOST)
        window.open(f"http://{HOST}:{proxy.port}/ops/board/queue?name=emails")
        window.click("button", "Pause")
        window.until("dialog", "proxy_set_header Host $http_host;")
        keep(window, "refused")
    with (
        board(place, *asked) as url,
        servers.nginx(BELOW.format(board=url, more="proxy_set_header Host $http_host;")) as proxy,
    ):
        window.open(f"http://{HOST}:{proxy.port}/ops/board/queue?name=emails")
        pause(window)


def test_nginx_signs_people_in(browser, place):
    """By a password of its own, with the whole path passed on."""
    more = """auth_basic "the team"; auth_basic_user_file {folder}/people;
              proxy_set_header X-Forwarded-User $remote_user;
              proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header Host $http_host;"""
    asked = ("--user-header", "X-Forwarded-User", "--role", "operate", "--host", HOST, "--path", "/ops/board")
    with (
        board(place, *asked) as url,
        servers.nginx(
            f"location /ops/board {{ proxy_pass {url.rstrip('/')}; {more} }}", people="ada:{PLAIN}secret\n"
        ) as proxy,
    ):
        window = browser(host=HOST)
        window.open(f"http://ada:secret@{HOST}:{proxy.port}/ops/board")
        window.until(".who", "ada")
        window.click("tbody a", "emails")
        assert urlsplit(window.url).path == "/ops/board/queue"
        pause(window)
        keep(window, "by-nginx")
    assert place.status()["paused"] == ["emails"]
