"""Real clients of the HTTP API: curl, TypeScript, a browser and nginx as the manual has them, and schemathesis."""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import apijobs
import httpx
import pinned
import pytest
import servers
from apikit import DEADLINE_S, KEY, api_key, bearer, served  # noqa: F401 - a fixture
from browser import browsers
from clikit import Place
from kit import eventually, require
from manualkit import text_of
from servers.packages import cache, install_once
from servers.process import free_port

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PAGE = "".join(text_of(name) for name in ("integrations/http.md", "reference/web.md"))
FILES = dict(re.findall(r"<!-- file: (\S+) -->\n```\w+\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE))
ADDRESS = "127.0.0.1:8766"
NODE_OLDEST = 26
"""As `engines` in api_client/package.json."""


@pytest.fixture
def place(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    shutil.copy(apijobs.__file__, tmp_path / "offered.py")
    made = Place(tmp_path)
    made.env |= {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}", "no_proxy": "127.0.0.1"}
    return made


@pytest.fixture
def queue(place):
    with callboard.connect(f"sqlite:///{place.folder}/callboard.db") as made:
        yield made


def run(place, *command, fails=False):
    done = subprocess.run(
        command, cwd=place.folder, env=place.env, capture_output=True, text=True, timeout=500, check=False
    )
    assert bool(done.returncode) == fails, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def test_the_commands_of_the_manual_print_what_it_shows(place):
    require(shutil.which("curl"), "needs curl")
    address = f"127.0.0.1:{free_port()}"
    console = "".join(re.findall(r"^```console\n(.*?)^```$", PAGE.replace(ADDRESS, address), re.DOTALL | re.MULTILINE))
    with ExitStack() as stack:
        for step in f"\n{console}".split("\n$ ")[1:]:
            command, _, shown = step.partition("\n")
            if command.endswith("&"):
                _, what, *args, _ = shlex.split(command)
                stack.enter_context(served(place, *args, address=address) if what == "api" else place.node(*args))
            elif variable := re.match(r"(?:export )?(\w+)=", command):
                place.env[variable[1]] = run(place, "bash", "-ec", f'{command}; printf %s "${variable[1]}"')
            else:
                printed = run(place, "bash", "-ec", command).strip()
                assert not shown or re.fullmatch(re.escape(shown.strip()).replace("…", ".*"), printed), printed


def test_mounted_in_fastapi_links_stay_out_of_the_access_log(place):
    port, log = free_port(), place.folder / "uvicorn.log"
    env = place.env | {"CALLBOARD_API_KEY": KEY, "CALLBOARD_API_URL": f"http://127.0.0.1:{port}/api"}
    env["CALLBOARD_STORE"] = "sqlite:///callboard.db"  # no node runs
    with (
        log.open("w") as file,
        subprocess.Popen(
            [sys.executable, "-m", "uvicorn", "server:app", "--port", str(port)],
            cwd=place.folder,
            env=env,
            stdout=file,
            stderr=file,
        ) as server,
    ):
        try:
            eventually(lambda: "running on" in log.read_text(), DEADLINE_S, "uvicorn listens")
            with httpx.Client(timeout=DEADLINE_S, trust_env=False) as http:
                assert http.get(http.post(f"http://127.0.0.1:{port}/orders/1/refund").json()).json()["job"] == "refund"
        finally:
            server.terminate()
    assert "GET /api/v1/links/*** HTTP" in log.read_text()


def node_modules(place):
    version = run(place, "node", "--version") if shutil.which("node") and shutil.which("npm") else "v0"
    require(int(version[1:].partition(".")[0]) >= NODE_OLDEST, f"Node.js {NODE_OLDEST} or later, with npm")
    pins = Path(__file__).with_name("api_client")
    home = cache().parent / "pinned-npm" / hashlib.sha256((pins / "package-lock.json").read_bytes()).hexdigest()[:12]

    def install():
        shutil.copytree(pins, home)
        run(place, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", "--prefix", home)

    install_once(home, install)
    shutil.copy(pins / "package.json", place.folder)
    return home / "node_modules"


def test_a_generated_typescript_client_pushes_approves_and_gets_the_result(place):
    (place.folder / "node_modules").symlink_to(node_modules(place))
    (place.folder / "wrong.ts").write_text(FILES["client.ts"].replace("cents: 500", 'cents: "500"'))
    headers = bearer(push=["*"])
    with served(place, "--app", "refunds", "--app", "offered") as server, place.node(app="refunds"):
        document = httpx.get(f"{server.url}/v1/openapi.json", headers=headers, timeout=DEADLINE_S, trust_env=False)
        (place.folder / "openapi.json").write_bytes(document.content)
        run(place, "node", "node_modules/.bin/openapi-typescript", "openapi.json", "-o", "callboard.d.ts")
        (error,) = run(
            place,
            "node",
            "node_modules/typescript-7/bin/tsc",  # openapi-typescript needs TypeScript 5 for itself
            "--strict",
            "--module",
            "nodenext",
            "client.ts",
            "wrong.ts",
            fails=True,
        ).splitlines()
        assert re.match(r"wrong\.ts.*'string' is not assignable to type 'number'", error)
        script = "import('./client.js').then(m => m.refund(...process.argv.slice(1))).then(r => console.log(r.value))"
        assert run(place, "node", "-e", script, server.url, headers["Authorization"].split()[1]) == (
            "order 18 is refunded\n"
        )


@pytest.mark.parametrize(
    ("proxied", "stop"),
    [(False, signal.SIGTERM), (False, signal.SIGKILL), (True, signal.SIGTERM), (True, signal.SIGKILL)],
)
def test_a_browser_follows_a_stream_across_a_restart(place, queue, proxied, stop):
    address = f"127.0.0.1:{free_port()}"
    site = FILES["nginx.conf"].replace(ADDRESS, address) + "location = / { default_type text/html; return 200 '<p>'; }"
    job_id = queue.push(apijobs.ask.bind())
    with servers.nginx(site) as nginx, place.node(app="offered"), browsers(place.folder) as make:
        browser = make()
        browser.open(nginx.url)
        link = (nginx.url if proxied else f"http://{address}") + queue.link(job_id)  # the second is another origin
        with served(place, "--origin", nginx.url, address=address) as server:
            browser.run(
                FILES["follow.js"]
                + f"""
                window.errors = 0;
                window.stream = follow("{link}", all => document.querySelector("p").textContent = all.map(p => p.step));
                stream.onerror = () => errors++;"""
            )
            browser.until("p", "hello")
            server.process.send_signal(stop)
            server.process.wait(DEADLINE_S)
        queue.send(job_id, "approved")
        eventually(lambda: browser.run("return errors") >= 2, DEADLINE_S, "a reconnect has failed")
        with served(place, "--origin", nginx.url, address=address):
            eventually(lambda: browser.run("return stream.readyState == stream.CLOSED"), DEADLINE_S, "the stream ends")
        assert browser.one("p").text == "hello,bye"


def test_a_browser_reports_that_its_link_has_expired(place, queue):
    job_id = queue.push(apijobs.ask.bind())
    site = "location = / { default_type text/html; return 200 '<p>'; }"
    with servers.nginx(site) as nginx, served(place, "--origin", nginx.url) as server, browsers(place.folder) as make:
        browser = make()
        browser.open(nginx.url)
        browser.run(
            FILES["follow.js"]
            + f"""
            follow("{server.url + queue.link(job_id, expires=2)}", () => {{}},
                   why => document.querySelector("p").textContent = why);"""
        )
        browser.until("p", "expired")


def test_a_person_answers_a_mail_s_link_in_a_browser(place, queue):
    job_id = queue.push(apijobs.ask.bind())
    with served(place) as server, place.node(app="offered"), browsers(place.folder) as make:
        browser = make()
        browser.open(server.url + queue.link(job_id, read=False, send="approved"))
        browser.click("button", "Yes")
        browser.until("p", "recorded: yes")
        assert browser.complaints() == []
        assert queue.result(job_id, DEADLINE_S) is True


@pytest.mark.parametrize("job", ["generated", "completed", "failed", "asleep"])
def test_schemathesis_finds_no_server_error_and_no_undocumented_response(place, queue, job, record_property):
    """The seed is fixed. CALLBOARD_TEST_SEED and CALLBOARD_TEST_EXAMPLES make other and longer runs."""
    schemathesis = Path(pinned.environment("schemathesis")).with_name("schemathesis")
    with place.node(app="offered"):
        queue.push(apijobs.ask.bind(), id="asleep")
        queue.send(queue.push(apijobs.ask.bind(), id="completed"), "approved")
        queue.results([queue.push(apijobs.fail.bind(), id="failed"), "completed"], DEADLINE_S, return_exceptions=True)
        queue.result("asleep", DEADLINE_S, step="draft")
    fixed, options = {}, ["--phases", "coverage,fuzzing" + ",stateful" * (job == "generated")]
    if job != "generated":
        link = queue.link(job, send="approved", cancel=True).rpartition("/")[2]
        fixed = {"path.id": job, "path.link": link, "path.name": "approved"}
        options += ["--exclude-path", "/v1/jobs"]
    if job in ("generated", "asleep"):  # these jobs do not end, so neither would a stream or a wait
        fixed["query.wait"] = "0"
        options += ["--exclude-path-regex", "/(stream|cancel)$" if job == "asleep" else "/stream$"]
    (place.folder / "schemathesis.toml").write_text(
        "[parameters]\n" + "".join(f'"{name}" = "{value}"\n' for name, value in fixed.items())
    )
    with served(place, "--app", "offered") as server:
        report = run(
            place,
            schemathesis,
            "run",
            f"{server.url}/v1/openapi.json",
            "--url",
            server.url,
            *options,
            "--header",
            f"Authorization: {bearer()['Authorization']}",
            "--request-timeout",
            "120",
            "--header",
            "Connection: close",  # a reuse would race the server's idle timeout
            "--checks",
            "not_a_server_error,status_code_conformance,content_type_conformance,"
            "response_headers_conformance,response_schema_conformance",
            "--seed",
            os.environ.get("CALLBOARD_TEST_SEED", "1"),
            "--suppress-health-check",
            "all",
            "--max-examples",
            os.environ.get("CALLBOARD_TEST_EXAMPLES", "20"),
            "--no-color",
        )
    (place.folder / "report.txt").write_text(report)
    record_property("figures", re.search(r"\d+ generated.*", report)[0])
