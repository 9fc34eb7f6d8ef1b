"""The board for people, in a real browser: their links, zones, keyboards, screen readers and windows."""

from __future__ import annotations

import os
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlencode

import pytest
from browser import browsers
from kit import eventually
from pasts import pools_minute, write
from storesteps import claim, node_of, plan
from webkit import served, without_nodes

import callboard
import callboard.web
from callboard.config.sources import Config
from callboard.core.body import encode_body
from callboard.core.error_record import encode_error
from callboard.core.records import ErrorRecord, Held, NewJob, Outcome, OutcomeKind, ScheduleRow
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.web.application import PAGES
from callboard.web.standalone import site_of
from callboard.web.users import line_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
WIDTHS = (390, 1024, 1440)
LONG = "imports_of_the_catalogue_for_customers_in_northern_europe"
ENTER, ESCAPE = "\ue007", "\ue00c"
CONTROLS = {"button", "link", "textbox", "searchbox", "checkbox", "radio", "combobox", "spinbutton"}
TOO_WIDE = """const room = document.documentElement.clientWidth;
    const out = [...document.querySelectorAll('body *:not(.flow *, svg *)')].filter((one) =>
        one.getBoundingClientRect().right > room + 1).map((one) => one.outerHTML.slice(0, 120));
    const wide = document.documentElement.scrollWidth;
    return wide > room ? [wide, ...out.slice(0, 3)] : []"""
COMMANDS = r"""return [...document.querySelectorAll('main :is(a, button)')].filter((one) => one.form?.method === 'post'
    || /^(Pause|Resume|Retry|Cancel|Forget|Drain|Stop|Start|Allow|Edit|Undo|Set|Run)\b/.test(one.textContent))
    .map((one) => `offers ${one.textContent}`)"""
RUNS_OVER = """return [...document.querySelectorAll('tbody :is(th, td):not(.past), .choices span')].filter((one) =>
    getComputedStyle(one).overflowX === 'visible' && one.scrollWidth > one.clientWidth + 1)
    .map((one) => one.innerText)"""


@callboard.job(name="people_step")
def step(number: int) -> None:
    """Never runs."""


@pytest.fixture(scope="module")
def window(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make()


@pytest.fixture
def client(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield callboard.Client(url)


def board_of(client, role):
    return callboard.web.app(
        client.url,
        login=lambda _: ("ada.lovelace@engineering.example.org", role),
        name="production eu-west-1",
        colour="red",
    )


def enter(client, name, cron):
    tick = NewJob(tick_job_id(name, 0), "close", "emails", encode_body("close", {}, {}))
    put_schedule(client.store, ScheduleRow(name, cron, "UTC", "skip", 60.0, tick, 0))


def fill(client):
    """Two or more of all that has a button, and texts that don't wrap. Returns the pages that the rail lacks."""
    store = client.store
    store.push(
        [
            NewJob(
                f"{queue}-{number}",
                f"{queue}_job",
                queue,
                max_attempts=1,
                body=encode_body("any", {"n": number, "path": "s3://bucket/" + "folder/" * 60}, {}),
            )
            for queue in (LONG, "emails", "exports", "reports")
            for number in range(6)
        ]
    )
    epoch = store.begin_term(claim(owner="boot-of-n1"))
    for name, queue in (("n1", LONG), ("n2", "emails")):
        session = node_of(store, name, queue=queue)
        store.assign(epoch, plan(session, 3, queue))
        error = encode_error(ErrorRecord("TimeoutError", "x" * 300, f'  File "/srv/{"a" * 200}.py", line 1, in work'))
        store.finish(
            session,
            [
                Outcome(Held(one.ref, one.id, one.token), OutcomeKind.FAILED, error=error)
                for one in store.take(session, [queue])[:2]
            ],
        )
    for queue in ("exports", "reports"):
        client.pause(queue)
    for key in ("stripe", LONG):
        client.limit_key(key, running=3)
        store.push(
            [
                NewJob(
                    f"calls-{key}",
                    f"call_{key}",
                    "emails",
                    encode_body("any", {}, {}),
                    gate=pack_key_spec(KeySpec("emails", (key,))),
                )
            ]
        )
    client.stop_key(LONG, until=600, reason="503 from their side")
    now = store.store_now_ms() // 60_000
    ran = [("emails", "send", 90, 0.1), (LONG, f"{LONG}_job", 9, 30.0, 1, "TimeoutError")]
    write(store, [pools_minute(now - ago, ran) for ago in range(1, 20)])
    enter(client, LONG, "0 3 * * *")
    enter(client, "clean-up", "*/5 * * * *")
    flow = callboard.Workflow(LONG).add("fetch", step.bind(1)).add("store", step.bind(2), after="fetch")
    return [
        f"job?id={LONG}-0",
        f"queue?name={LONG}",
        "jobs?q=state:ready",
        f"work?key={LONG}",
        f"changes?at={datetime.now(UTC):%Y-%m-%dT%H:%M}Z&span=week",
        f"workflow?{urlencode({'id': client.queue.push(flow)})}",
    ]


def faults_of_names(window):
    """By what Chromium tells a screen reader. Links may share a name where they lead to the same place."""
    nodes = [
        node
        for node in window.devtools("Accessibility.getFullAXTree")["nodes"]
        if not node["ignored"] and node["role"]["value"] in CONTROLS
    ]
    controls = {
        (
            node["role"]["value"],
            node["name"]["value"].strip(),
            next((one["value"]["value"] for one in node["properties"] if one["name"] == "url"), node["nodeId"]),
        )
        for node in nodes
    }
    counts = Counter((role, name) for role, name, _ in controls)
    return [f"{count} of {role} {name[:80]!r}" for (role, name), count in counts.items() if count > 1 or not name]


def faults_of_widths(window, name):
    for width in WIDTHS:
        window.devtools(
            "Emulation.setDeviceMetricsOverride", width=width, height=900, deviceScaleFactor=1, mobile=False
        )
        if out := window.run(TOO_WIDE):
            yield f"scrolls sideways at {width}: {out}"
        if over := window.run(RUNS_OVER):
            yield f"runs over its neighbour at {width}: {over[:3]}"
        if os.environ.get("CALLBOARD_LOOK"):
            window.picture(Path(os.environ["CALLBOARD_LOOK"], f"{name}-{width}.png"))


@pytest.mark.parametrize("role", ["read", "delete"])
def test_each_page_fits_labels_its_controls_and_offers_readers_no_command(window, client, role):
    paths = [*(path for path, (title, *_) in PAGES.items() if title), *fill(client)]
    paths += [f"job?id={LONG}-0&edit=yes"] if role == "delete" else []
    faults, commands = [], 0
    with served(board_of(client, role)) as url:
        window.complaints()  # of pages whose board has ended
        for number, path in enumerate(paths):
            window.open(url + path)
            assert window.all(".live"), f"{path}: {window.text}"
            found = [*faults_of_widths(window, f"{role}-{number}"), *faults_of_names(window)]
            offered = window.run(COMMANDS)
            commands += len(offered)
            faults += [f"/{path}: {fault}" for fault in (*found, *(offered if role == "read" else ()))]
        faults += [one for one in window.complaints() if url in one]
    assert not faults, "\n".join(faults)
    assert role == "read" or commands > len(paths)


def test_shared_link_survives_sign_in_and_uses_the_viewers_zone(window, client, tmp_path):
    fill(client)
    users = tmp_path / "users"
    users.write_text(line_of("grace", "read", "secret"))
    users.chmod(0o600)

    def sign_in():
        window.one("[name=password]").type("secret")
        window.one("[name=name]").type(f"grace{ENTER}")
        window.until(".who", "grace")

    with served(board_of(client, "operate")) as url:
        window.open(url)
        window.click("tr.all .past")
        window.until("a[data-copy]", "Copy link to ")
        window.run("navigator.clipboard.writeText = undefined")  # as over http
        window.click("a[data-copy]")
        link = eventually(lambda: window.run("return document.querySelector('dialog input')?.value"), 30, "the link")
    assert link.startswith(f"{url}changes?")
    window.devtools("Emulation.setTimezoneOverride", timezoneId="America/Argentina/Ushuaia")
    with served(site_of(Config({"web_users": str(users)}, {}, tmp_path), client)[0], url.split("/")[2]):
        window.open(link)
        sign_in()
        assert window.url == link
        assert "Times are yours: America/Argentina/Ushuaia" in window.text
        window.ask("DELETE", "/cookie")  # as after twelve hours, with the page open
        sign_in()
        assert window.url == link
    window.devtools("Emulation.setTimezoneOverride", timezoneId="")


def test_page_shows_its_age_while_the_server_is_down(window, client, monkeypatch):
    def away(_):
        raise callboard.StoreUnavailable("the store is away")

    with served(board_of(client, "read")) as url:
        window.open(url)
        window.until(".live", "Live")
    window.until("#old", "The dashboard does not answer.")
    assert window.one(".live").text.startswith("Not live since ")
    assert window.run("return document.title").startswith("Not live")
    with served(board_of(client, "read"), url.split("/")[2]):
        window.until(".live", "Live")
        assert not window.all("#old p")
        with monkeypatch.context() as patch:
            patch.setattr(type(client.store), "store_now_ms", away)
            window.until("#old", "The store is away.")
        window.until(".live", "Live")
        window.press(".")
        window.until(".live", "Held since ")


def test_ruler_stays_at_the_pointer_during_a_refresh(window, client):
    client.store.push([NewJob("first", "send", "emails", encode_body("any", {}, {}))])
    with served(board_of(client, "read")) as url:
        window.open(f"{url}queue?name=emails")
        x, y = window.run(
            "const box = document.querySelector('tbody .past').getBoundingClientRect();return [box.x + 20, box.y + 20]"
        )
        window.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
        window.one(".ruler")
        client.store.push([NewJob("second", "greet", "emails", encode_body("any", {}, {}))])
        window.until(".jobs", "greet")
        assert window.all(".ruler")


def test_the_tabs_fit_one_row_on_a_phone_and_keys_reach_the_pages_under_them(window, client):
    with served(board_of(client, "read")) as url:
        window.devtools("Emulation.setDeviceMetricsOverride", width=390, height=844, deviceScaleFactor=1, mobile=False)
        window.open(url)
        assert window.run("return document.querySelector('header').offsetHeight") <= 80
        assert window.run("const tabs = document.querySelector('nav'); return tabs.scrollWidth <= tabs.clientWidth")
        for key, label in (
            ("o", "Limits"),
            ("a", "Approvals"),
            ("c", "Changes"),
            ("t", "Job types"),
            ("b", "Overview"),
        ):
            window.press("g", key)
            window.until(".subtabs [aria-current]", label)
        window.devtools("Emulation.clearDeviceMetricsOverride")


def test_focus_stays_on_its_button_when_rows_move(window, client):
    enter(client, "yearly", "0 3 29 2 *")
    with served(board_of(client, "operate")) as url:
        window.open(url)
        window.press("g", "s")
        window.until("h1", "Next is yearly")
        window.run("document.querySelector('main button').focus()")
        enter(client, "often", "* * * * *")
        window.until("tbody tr:first-child", "often")
        window.press(ENTER)
        window.until("dialog", "production eu-west-1\nRun yearly now?")
        window.press(ESCAPE)
        eventually(lambda: window.run("return document.activeElement.ariaLabel") == "Run now: yearly", 30, "it is back")
