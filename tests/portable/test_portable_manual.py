"""The README's first example and what the manual has for FastAPI, in their own words."""

from __future__ import annotations

import json
import re
from urllib.error import URLError
from urllib.request import Request, urlopen

import pytest
from laptop import ROOT, WAIT_S, eventually, free_port, laptop  # noqa: F401 - a fixture

FILE = re.compile(r"<!-- file: (\S+) -->\n```\w+\n(.*?)^```$", re.DOTALL | re.MULTILINE)
DURATION = re.compile(r"for \d[^,]*")


def page(laptop, name, without=()):
    """Save its files, but for those of these sections; its text."""
    sections = re.split(r"^(?=## )", (ROOT / name).read_text(encoding="utf-8"), flags=re.MULTILINE)
    text = "".join(section for section in sections if not section.startswith(without))
    for file, content in FILE.findall(text):
        laptop.write(file, content)
    return text


def fastapi_page(laptop):
    return page(laptop, "docs/integrations/frameworks.md", without=("## Flask", "## Hooks"))


@pytest.mark.ci
def test_the_first_example(laptop):
    text = page(laptop, "README.md")
    install, start, push, why, send = re.findall(r"^\$ (.*)$", text, re.MULTILINE)
    assert install.startswith("pip install . ")  # who runs these tests has done that
    killed = laptop.start(start)
    killed.says("dispatcher.term_begun")
    laptop.run(push)
    killed.says("charging 17")
    eventually(lambda: laptop.run(why).startswith("delayed"), "the job waits")
    shown = text.partition(f"$ {why}\n")[2].splitlines()[0]
    assert DURATION.sub("", laptop.run(why).strip()) == DURATION.sub("", shown)
    killed.kill()
    node = laptop.start(start)
    laptop.run(send)
    node.says("shipping 17")
    assert laptop.queue().result("order:17", timeout=WAIT_S) is None
    assert "charging 17" not in node.text
    node.ctrl_c()
    assert node.wait() == 0
    assert node.events("node.stopped")


class Shop:
    def __init__(self):
        self.port = free_port()

    def ask(self, path, data=None):
        """The answer; None while there is no server."""
        request = Request(
            f"http://127.0.0.1:{self.port}/{path}",
            data and json.dumps(data).encode(),
            {"Content-Type": "application/json"},
        )
        try:
            with urlopen(request, timeout=WAIT_S) as answer:  # noqa: S310 - as above
                return json.load(answer)
        except URLError as error:
            if not isinstance(error.reason, ConnectionRefusedError):
                raise
        return None

    def sells(self):
        bought = eventually(lambda: self.ask("orders", {"item": "tea"}), "the server answers")
        eventually(lambda: self.ask(f"orders/{bought['order']}")["state"] == "packed", "the order is packed")
        return bought["job"]


@pytest.mark.slow
def test_fastapi_with_a_node(laptop):
    text = fastapi_page(laptop)
    (route,) = re.findall(r"^```text\n(@app\.get.*?)^```$", text, re.DOTALL | re.MULTILINE)
    laptop.write("web.py", (laptop.folder / "web.py").read_text(encoding="utf-8") + "\n\n" + route)
    migrate, serve, start = re.findall(r"^(?:callboard|uvicorn) .*$", text, re.MULTILINE)
    shop = Shop()
    laptop.run(migrate)
    server, node = laptop.start(serve, "--port", str(shop.port)), laptop.start(start)
    assert shop.ask(f"jobs/{shop.sells()}") == "tea is packed"
    node.ctrl_c()
    assert node.wait() == 0
    server.ctrl_c()
    server.says("Application shutdown complete")


@pytest.mark.slow
def test_fastapi_with_one_process_less(laptop):
    fastapi_page(laptop)
    text = page(laptop, "docs/reference/workers.md")
    (lines,) = re.findall(r"^```text\n( +with callboard\.Worker.*?)^```$", text, re.DOTALL | re.MULTILINE)
    web = (laptop.folder / "web.py").read_text(encoding="utf-8")
    laptop.write("web.py", web.replace("    yield\n", lines, 1))
    shop = Shop()
    laptop.run("callboard migrate")
    server = laptop.start("uvicorn web:app --port", str(shop.port))
    shop.sells()
    server.ctrl_c()
    server.says("Application shutdown complete")


@pytest.mark.slow
def test_fastapi_s_own_test(laptop):
    fastapi_page(laptop)
    assert "1 passed" in laptop.run("python -m pytest -q -p no:cacheprovider test_shop.py")
