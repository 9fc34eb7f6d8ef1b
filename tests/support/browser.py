"""A real browser for tests: headless Chromium, driven as a person would (WebDriver, by Debian's chromium-driver)."""

from __future__ import annotations

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.error import HTTPError

import commandhost
from kit import eventually, require
from servers.process import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clikit import Place

ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
LAUNCH = Path(__file__).parents[1] / "servers" / "launch.py"
"""Each process ends with its parent: the driver with the test run, and browsers with their driver."""
ANSWER_S = 60.0
WAIT_S = 30.0
WIDE, PHONE = (1280, 820), (390, 844)
FONTS = """<?xml version="1.0"?><!DOCTYPE fontconfig SYSTEM "fonts.dtd"><fontconfig><alias binding="same">
<family>sans-serif</family><prefer><family>Inter</family></prefer></alias></fontconfig>"""


class Element:
    """Something on the page."""

    def __init__(self, browser: Browser, key: str) -> None:
        self._browser, self._key = browser, key

    def _ask(self, method: str, what: str, **body: Any) -> Any:
        return self._browser.ask(method, f"/element/{self._key}/{what}", **body)

    @property
    def text(self) -> str:
        """As it can be read."""
        return self._ask("GET", "text")

    def click(self) -> None:
        """Click on it."""
        self._ask("POST", "click")

    def type(self, text: str) -> None:
        """Type into it."""
        self._ask("POST", "value", text=text)


class Browser:
    """One window."""

    def __init__(self, driver: str, folder: Path, *, dark: bool = False, script: bool = True, host: str = "") -> None:
        """`host`: a name that leads to this machine."""
        self._driver = driver
        hosts = f"MAP {host} 127.0.0.1, " if host else ""
        arguments = [
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--hide-scrollbars",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-pings",
            "--no-proxy-server",
            f"--host-resolver-rules={hosts}MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            f"--user-data-dir={folder}",
        ]
        options: dict[str, Any] = {
            "binary": str(folder.parent / "chromium"),
            "args": [*arguments, *(["--force-dark-mode"] if dark else [])],
        }
        if not script:
            options["prefs"] = {"profile.managed_default_content_settings.javascript": 2}
        wanted = {
            "capabilities": {
                "alwaysMatch": {
                    "goog:chromeOptions": options,
                    "acceptInsecureCerts": True,
                    "goog:loggingPrefs": {"browser": "ALL"},
                }
            }
        }
        self._session = self._send("POST", "/session", wanted)["sessionId"]
        self.size(*WIDE)

    def _send(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        data = None if method == "GET" else json.dumps(body or {}).encode()
        request = urllib.request.Request(self._driver + path, data, {"Content-Type": "application/json"}, method=method)  # noqa: S310 - the driver's
        try:
            with DIRECT.open(request, timeout=ANSWER_S) as answer:
                return json.load(answer)["value"]
        except HTTPError as error:
            raise LookupError(json.load(error)["value"]["message"]) from None

    def ask(self, method: str, path: str, **body: Any) -> Any:
        """A command of WebDriver's. Raises LookupError."""
        return self._send(method, f"/session/{self._session}{path}", body)

    def open(self, url: str) -> None:
        """Go there, and wait until it is loaded."""
        self.ask("POST", "/url", url=url)

    @property
    def url(self) -> str:
        """The current URL."""
        return self.ask("GET", "/url")

    def all(self, css: str) -> list[Element]:
        """The elements that match now."""
        return [
            Element(self, found[ELEMENT]) for found in self.ask("POST", "/elements", using="css selector", value=css)
        ]

    def one(self, css: str, text: str = "") -> Element:
        """The first element that matches and has this text, as soon as there is one."""
        return eventually(
            lambda: next((one for one in self.all(css) if text in one.text), None),
            WAIT_S,
            f"{css} says {text!r} on {self.url}",
        )

    def until(self, css: str, text: str) -> None:
        """Wait until an element says this: without loading the page again."""

        def says() -> bool:
            try:
                return any(text in one.text for one in self.all(css))
            except LookupError:  # the page changes just now
                return False

        eventually(says, WAIT_S, f"{css} says {text!r} on {self.url}: {self.text[:500]}")

    def click(self, css: str, text: str = "") -> None:
        """Click on what has this text; again, where the page changed under the pointer."""

        def clicks() -> bool:
            try:
                self.one(css, text).click()
            except LookupError:
                return False
            return True

        eventually(clicks, WAIT_S, f"a click on {css} {text!r}")

    @property
    def text(self) -> str:
        """Return the visible text."""
        return self.run("return document.body.innerText")

    def run(self, script: str) -> Any:
        """Run a script and return its result."""
        return self.ask("POST", "/execute/sync", script=script, args=[])

    def size(self, width: int, height: int) -> None:
        """Show so much of a page: a window has edges."""
        self.ask("POST", "/window/rect", width=width, height=height)
        eventually(lambda: self.run("return innerWidth") <= max(width, 500), 30, "the page has the new width")
        inner = self.run("return [innerWidth, innerHeight]")
        self.ask("POST", "/window/rect", width=2 * width - inner[0], height=2 * height - inner[1])

    def devtools(self, command: str, **how: Any) -> Any:
        """A command of Chromium's own protocol: for another time zone, or for what a screen reader is told."""
        return self.ask("POST", "/goog/cdp/execute", cmd=command, params=how)

    def press(self, *keys: str) -> None:
        """Press keys one after the other, wherever the keyboard is."""
        steps = [{"type": way, "value": key} for key in keys for way in ("keyDown", "keyUp")]
        self.ask("POST", "/actions", actions=[{"type": "key", "id": "keyboard", "actions": steps}])

    def picture(self, path: Path) -> None:
        """Keep what it shows as PNG."""
        path.write_bytes(base64.b64decode(self.ask("GET", "/screenshot")))

    def complaints(self) -> list[str]:
        """Return the console's messages since the last call: script errors and policy violations."""
        return [
            line["message"]
            for line in self.ask("POST", "/se/log", type="browser")
            if line["level"] in {"SEVERE", "WARNING"}
        ]

    def close(self) -> None:
        """End it."""
        self.ask("DELETE", "")


@contextmanager
def browsers(folder: Path) -> Iterator[Any]:
    """Makes browsers, and ends them; skips where Debian's packages chromium and chromium-driver are missing."""
    program, binary = shutil.which("chromedriver"), shutil.which("chromium") or shutil.which("google-chrome")
    require(program and binary, "a browser (Debian's packages chromium and chromium-driver)")
    fonts = folder / ".config" / "fontconfig"
    fonts.mkdir(parents=True)
    (fonts / "fonts.conf").write_text(FONTS)
    made: list[Browser] = []
    user = f"{os.getuid()} {os.getgid()} {int(signal.SIGKILL)}"
    chromium = folder / "chromium"
    chromium.write_text(f'#!/bin/sh\nexec {sys.executable} {LAUNCH} $PPID {user} {binary} "$@"\n')
    chromium.chmod(0o755)
    launch = [sys.executable, str(LAUNCH), str(os.getpid()), *user.split()]
    port = free_port()  # by itself it takes one that is free for IPv6, and ends if IPv4 has it in use
    driver = subprocess.Popen(
        [*launch, program, f"--port={port}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        env={**os.environ, "HOME": str(folder)},
        start_new_session=True,
    )
    try:
        output = [line := driver.stdout.readline()]
        while "successfully on port" not in line:
            assert line, f"chromedriver has ended: {''.join(output)}"
            output.append(line := driver.stdout.readline())

        def browser(**how: Any) -> Browser:
            made.append(Browser(f"http://127.0.0.1:{port}", folder / f"browser-{len(made)}", **how))
            return made[-1]

        yield browser
    finally:
        for one in made:
            one.close()
        driver.terminate()
        driver.wait(ANSWER_S)
        driver.stdout.close()


@contextmanager
def board(place: Place, *args: str) -> Iterator[str]:
    """`callboard web`, and its address."""
    process = commandhost.start("callboard", ("web", "--address", "127.0.0.1:0", *args), place.folder, place.env)
    try:
        output = process.stdout.readline()
        assert output.startswith("callboard web: http"), output + process.stderr.read()
        yield output.split()[-1]
        process.send_signal(signal.SIGTERM)
        assert process.wait(ANSWER_S) == 0
    finally:
        process.kill()
        for stream in (process.stdin, process.stdout, process.stderr):
            stream.close()
