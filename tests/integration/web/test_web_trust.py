"""The built-in dashboard server: whom it trusts, and how it finds its own address."""

from __future__ import annotations

import http.client
import re
import uuid
from urllib.parse import urljoin, urlsplit

import pytest
from asgikit import Http
from browser import board
from clikit import Place
from webkit import EVIL, OURS

import callboard
from callboard.config.sources import Config
from callboard.core.errors import InvalidArgument
from callboard.core.records import NewJob
from callboard.web.application import PAGES
from callboard.web.standalone import site_of
from callboard.web.users import line_of

PROXY, STRANGER = "10.0.0.7", "203.0.113.9"
NAMED = {"web_user_header": "X-Forwarded-User", "web_proxies": (PROXY,), "web_role": "operate"}
PAUSE = {"order": "pause", "queue": "emails", "sure": "yes"}


@pytest.fixture
def serve(tmp_path):
    """Makes the board by its settings, for requests of one sender."""
    address = f"memory://{uuid.uuid4().hex}"
    client = callboard.Client(address)
    client.store.push([NewJob("j", "any", "emails", b"\x81\xa1a\x80")])

    def serve(peer=PROXY, headers=None, **flags):
        return Http(site_of(Config({"web_hosts": ("board",), **flags}, {}, tmp_path), client)[0], headers, peer)

    yield serve
    callboard.connect(address).close()


@pytest.fixture
def users(tmp_path):
    """A file with ada and eve, whose password is `secret`; a proxy would have to sign bob in."""
    file = tmp_path / "users"
    file.write_text("\n".join((line_of("ada", "operate", "secret"), line_of("eve", "read", "secret"), "bob delete")))
    file.chmod(0o600)
    return file


def sign_in(board, name="ada", **more):
    return board.post("/sign-in", data={"name": name, "password": "secret", **more}, headers=OURS)


def cookie_of(answer):
    return {"cookie": answer.headers["set-cookie"].partition(";")[0]}


def links_of(page):
    return set(re.findall(r'(?:href|src|action)="([^"#]+)', page))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("peer", "proxies", "status"),
    [
        (PROXY, (PROXY,), 200),
        (STRANGER, (PROXY,), 403),
        ("127.0.0.1", (PROXY,), 403),
        ("10.9.9.9", ("10.0.0.0/8",), 200),
        ("::ffff:10.0.0.7", (PROXY,), 200),
        ("127.0.0.1", (), 200),
        ("::1", (), 200),
        ("127.0.0.2", (), 403),
        ("127.0.0.1", ("localhost",), 200),
        (STRANGER, ("localhost",), 403),
    ],
)
def test_only_a_trusted_proxy_can_name_the_user(serve, peer, proxies, status):
    board = serve(peer, **{**NAMED, "web_proxies": proxies})
    for more in ({}, {"x-forwarded-for": PROXY}, {"x-forwarded-for": "127.0.0.1"}, {"forwarded": f"for={PROXY}"}):
        answer = board.get("/", headers={"x-forwarded-user": "grace", **more})
        assert (answer.status_code, "grace <i>operator</i>" in answer.text) == (status, status == 200), more
    if status == 403:
        assert peer in answer.text
        assert "--proxy" in answer.text


@pytest.mark.ci
def test_servers_own_setting_does_not_make_a_client_trusted(tmp_path):
    place = Place(tmp_path)
    place.push("send_email", "--arg", "to=a")
    place.env["FORWARDED_ALLOW_IPS"] = "*"
    with board(place, "--user-header", "X-Forwarded-User", "--role", "operate") as url:
        for source, status in (("127.0.0.1", 200), ("127.0.0.2", 403)):
            connection = http.client.HTTPConnection(
                "127.0.0.1", urlsplit(url).port, timeout=30, source_address=(source, 0)
            )
            connection.request("GET", "/", headers={"X-Forwarded-User": "ada", "X-Forwarded-For": "127.0.0.1"})
            assert connection.getresponse().status == status
            connection.close()


def test_a_name_as_proxies_send_it(serve, users):
    board = serve(**NAMED)
    for sent, shown in (
        ("Grace Hopper", "Grace Hopper"),
        (" Jörg ".encode(), "Jörg"),
        ("Jörg".encode("latin-1"), "Jörg"),
        ("GRACE@Example.org", "GRACE@Example.org"),
        (EVIL, "&lt;script&gt;"),
    ):
        assert shown in board.get("/", headers=[(b"x-forwarded-user", sent)]).text
    two = board.get("/", headers=[("x-forwarded-user", "mallory"), ("x-forwarded-user", "ada")])
    assert (two.status_code, "several names" in two.text) == (403, True)
    none = board.get("/")
    assert (none.status_code, "no name in the header X-Forwarded-User" in none.text) == (403, True)
    unknown = serve(**NAMED, web_users=str(users)).get("/", headers={"x-forwarded-user": "Ada"})
    assert (unknown.status_code, "'Ada' is not in the file of users" in unknown.text) == (403, True)


def test_wrong_proxy_or_path_is_reported_at_once(serve):
    with pytest.raises(InvalidArgument, match=re.escape("0.0.0.0/0")):
        serve(web_proxies=("*",))
    with pytest.raises(InvalidArgument, match="such as /board"):
        serve(web_path="/a?b")


@pytest.mark.slow
@pytest.mark.parametrize(
    "given",
    [{}, {"web_path": "/ops/board/"}, {"web_path": "https://tools.example.org/ops/board"}, {"web_proxies": (PROXY,)}],
)
@pytest.mark.parametrize("takes_away", [True, False])
def test_below_a_path_all_ways_lead_to_its_pages(serve, given, takes_away):
    if not given and not takes_away:
        return  # nobody says where the board is
    headers = {"x-forwarded-prefix": "/ops/board"} if "web_proxies" in given else {}
    board = serve(headers=headers, web_role="operate", **given)
    within = "" if takes_away else "/ops/board"
    seen = {"/ops/board/"}
    for path in PAGES:
        for slash in ("", "/") if path else ("",):
            page = board.get(f"{within}/{path}{slash}", params={"name": "emails", "id": "j"})
            if page.status_code == 200:
                seen |= {urljoin(f"/ops/board/{path}{slash}", link) for link in links_of(page.text)}
    assert len(seen) > len(PAGES)
    for place in seen:
        assert place.startswith("/ops/board/"), place
        assert board.get(f"{within}{place.removeprefix('/ops/board')}").status_code in {200, 405}, place
    done = board.post(f"{within}/order", data=PAUSE, headers={**OURS, **headers})
    assert (done.status_code, urljoin("/ops/board/order", done.headers["location"])) == (
        303,
        "/ops/board/queue?name=emails",
    )


@pytest.mark.ci
def test_a_board_below_the_name_of_a_page(serve):
    board = serve(web_path="/jobs")
    assert "/jobs/jobs" in links_of(board.get("/jobs/").text)
    assert all("<title>Jobs" in board.get(path).text for path in ("/jobs", "/jobs/jobs"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "prefix",
    [
        "//elsewhere.example",
        "/\\elsewhere.example",
        "https://elsewhere.example",
        "/a;Domain=example.org",
        '/"><script>',
    ],
)
def test_a_hostile_path_is_in_no_link_and_no_cookie(serve, users, prefix):
    for peer in (PROXY, STRANGER):
        board = serve(peer, {"x-forwarded-prefix": prefix}, web_users=str(users), web_proxies=(PROXY,))
        asked, signed = board.get("/jobs"), sign_in(board)
        assert (asked.headers["location"], signed.headers["location"]) == ("./sign-in?to=jobs", "./")
        assert "ath=" not in signed.headers["set-cookie"]
        assert all(link.startswith("./") for link in links_of(board.get("/", headers=cookie_of(signed)).text))


@pytest.mark.ci
def test_untrusted_client_cannot_change_links(serve):
    board = serve(STRANGER, {"x-forwarded-prefix": "/evil"}, web_proxies=(PROXY,))
    assert "evil" not in board.get("/").text


@pytest.mark.parametrize(
    ("peer", "headers", "flags", "status"),
    [
        (STRANGER, {}, {}, 403),
        (STRANGER, {}, {"web_hosts": ("board.example.org:8080",)}, 303),
        (STRANGER, {}, {"web_hosts": ("http://Board.example.org:8080/",)}, 303),
        (PROXY, {"x-forwarded-host": "board.example.org:8080"}, {}, 303),
        (PROXY, {"x-forwarded-port": "8080"}, {}, 303),
        (STRANGER, {"x-forwarded-host": "board.example.org:8080"}, {}, 403),
        (STRANGER, {"x-forwarded-port": "8080"}, {}, 403),
        (PROXY, {"x-forwarded-port": "80"}, {}, 403),
    ],
)
def test_commands_work_behind_a_port(serve, peer, headers, flags, status):
    """nginx's $host has no port."""
    board = serve(
        peer,
        {"host": "board.example.org", "origin": "http://board.example.org:8080", **headers},
        **{"web_role": "operate", "web_hosts": ("board.example.org",), "web_proxies": (PROXY,), **flags},
    )
    answer = board.post("/order", data=PAUSE)
    assert answer.status_code == status
    if status == 403:
        for origin in ("http://board.example.org:8080", "'board.example.org'", "Host $http_host"):
            assert origin in answer.text


def test_a_host_that_is_not_served_is_named(serve):
    answer = serve(web_hosts=("board.example.org",)).get("/", headers={"host": "upstream"})
    assert answer.status_code == 421
    for origin in ("'upstream'", "--host", "$http_host"):
        assert origin in answer.text


@pytest.mark.ci
@pytest.mark.parametrize(
    "place", ["jobs?q=state%3Afailed+name%3Acharge", "job?id=a%26b%23c", "queue?name=%C3%BC", "nodes"]
)
def test_sign_in_redirects_to_the_requested_link(serve, users, place):
    board = serve(web_users=str(users), web_path="/board")
    asked = board.get(f"/board/{place}").headers["location"]
    page = board.get(asked).text
    to = re.search(r'name="to" value="([^"]*)"', page)[1].replace("&amp;", "&")
    wrong = board.post("/sign-in", data={"name": "ada", "password": "x", "to": to}, headers=OURS)
    assert wrong.status_code == 403
    assert re.search(r'name="to" value="([^"]*)"', wrong.text)[1].replace("&amp;", "&") == to
    assert sign_in(board, to=to).headers["location"] == f"/board/{place}"


@pytest.mark.ci
@pytest.mark.parametrize(
    "to",
    [
        "//elsewhere.example",
        "https://elsewhere.example/",
        "/\\elsewhere.example",
        "javascript:x",
        "../admin",
        "order",
        "sign-out",
        "\r\nx: y",
        "",
        "?",
        "jobs.csv",
    ],
)
def test_sign_in_never_redirects_to_another_site(serve, users, to):
    board = serve(web_users=str(users), web_path="/board")
    assert sign_in(board, to=to).headers["location"] == "/board/"


@pytest.mark.ci
def test_a_file_is_asked_for_again_on_its_page(serve, users):
    board = serve(web_users=str(users))
    assert board.get("/jobs.csv", params={"q": "a"}).headers["location"] == "./sign-in?to=jobs%3Fq%3Da"


@pytest.mark.ci
def test_command_after_the_session_expired(serve, users):
    board = serve(web_users=str(users))
    asked = board.post("/order", data=PAUSE, headers=OURS).headers["location"]
    page = board.get(urljoin("/order", asked)).text
    assert "your command was not run" in page
    assert 'name="to" value="queue?name=emails"' in page
    assert board.post("/order", data={"order": "x"}, headers=OURS).headers["location"] == "./sign-in?late=yes"


@pytest.mark.slow
def test_a_users_file_as_editors_save_it(serve, users):
    users.write_text(line_of("jo\u0308rg", "read", "secret") + "\r\n", encoding="utf-8-sig")
    board = serve(web_users=str(users))
    for name in ("j\u00f6rg", "jo\u0308rg"):
        assert "j\u00f6rg <i>read only</i>" in board.get("/", headers=cookie_of(sign_in(board, name))).text


def test_a_users_file_that_became_wrong_says_so(serve, users):
    board = serve(web_users=str(users))
    ada = cookie_of(sign_in(board))
    users.write_text("ada operate\nada operate secret\n")
    answer = board.get("/", headers=ada)
    assert (answer.status_code, "line 2: that is not a password hash" in answer.text) == (503, True)
    assert "secret" not in answer.text


@pytest.mark.slow
def test_replicas_know_who_signed_in(serve, users):
    one, other = (serve(web_users=str(users)) for _ in range(2))
    ada, eve = cookie_of(sign_in(one)), cookie_of(sign_in(other, "eve"))
    for replica in (one, other):
        assert "ada <i>operator</i>" in replica.get("/", headers=ada).text
        assert "eve <i>read only</i>" in replica.get("/", headers=eve).text
    lines = users.read_text().splitlines()
    users.write_text("\n".join([line_of("ada", "operate", "secret"), *lines[2:]]))
    for replica in (one, other):
        assert replica.get("/", headers=ada).status_code == 303, "a new password signs out, though it is the same"
        assert replica.get("/", headers=eve).status_code == 303, "who is taken out of the file is signed out"


def test_user_without_a_password_cannot_be_forged(serve, users):
    from callboard.web.signin import Session, key_of, sealed  # noqa: PLC0415 - what a stranger knows, too

    made_up = sealed(Session("bob", 1 << 40, "x"), key_of("bob", "", ""))
    assert serve(web_users=str(users)).get("/", headers={"cookie": f"callboard_session={made_up}"}).status_code == 303


@pytest.mark.ci
def test_with_a_cluster_key_the_users_file_alone_makes_no_session(serve, users):
    old, new = "o" * 32, "n" * 32
    ada = cookie_of(sign_in(serve(web_users=str(users), cluster_key=old)))
    for key, status in ((old, 200), (f"{old},{new}", 200), (f"{new},{old}", 200), (new, 303), (None, 303)):
        assert serve(web_users=str(users), cluster_key=key).get("/", headers=ada).status_code == status, key


@pytest.mark.ci
def test_sign_out_invalidates_all_the_users_cookies(serve, users):
    board = serve(web_users=str(users))
    both = {"cookie": "; ".join(cookie_of(sign_in(board, name))["cookie"] for name in ("ada", "eve"))}
    assert board.post("/sign-out", headers={**both, "origin": "http://elsewhere.example"}).status_code == 403
    assert board.get("/", headers=both).status_code == 200
    out = board.post("/sign-out", headers={**both, **OURS})
    assert out.status_code == 303
    assert out.headers["set-cookie"].count("Max-Age=0") == 2
    assert board.get("/", headers=both).status_code == 303


@pytest.mark.ci
def test_two_boards_of_one_host_keep_their_own_cookies(serve, users, tmp_path):
    others = tmp_path / "others"
    others.write_text(line_of("ada", "read", "secret"))
    others.chmod(0o600)
    one, other = serve(web_users=str(users)), serve(web_users=str(others))
    both = {"cookie": "; ".join(cookie_of(sign_in(board))["cookie"] for board in (one, other))}
    assert "ada <i>operator</i>" in one.get("/", headers=both).text
    assert "ada <i>read only</i>" in other.get("/", headers=both).text


@pytest.mark.ci
@pytest.mark.parametrize(
    ("peer", "headers", "secure"),
    [
        (PROXY, {"x-forwarded-proto": "https"}, True),
        (STRANGER, {"x-forwarded-proto": "https"}, False),
        (PROXY, {}, False),
        (STRANGER, {"origin": "https://board"}, True),
        (PROXY, {"origin": "http://board"}, False),
    ],
)
def test_cookie_is_secure_after_a_sign_in_over_tls(serve, users, peer, headers, secure):
    board = serve(peer, headers, web_users=str(users), web_proxies=(PROXY,), web_path="/board")
    cookie = sign_in(board).headers["set-cookie"]
    assert ("Secure" in cookie) is secure
    for part in ("Path=/board;", "HttpOnly", "SameSite=lax"):
        assert part in f"{cookie};"
