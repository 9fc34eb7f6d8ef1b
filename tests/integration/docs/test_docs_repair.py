"""docs/durable/deploys.md on a real node: its change of code, and its repair of 50 of 200 jobs."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys

import pytest
from clikit import Place
from kit import eventually
from manualkit import BLOCK, read, text_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PAGE = read("durable/deploys.md:repair")
OUTPUTS = re.findall(r"^\$ .*\n((?:(?!\$ |```).*\n)*)", text_of("durable/deploys.md:repair"), re.MULTILINE)
ORDERS, COMPLETED = range(1, 201), range(1, 49)


def settle(client, completed):
    def is_idle():
        (counts,) = client.store.counts(["default"])
        return (counts.delayed, counts.completed) == (len(ORDERS) - len(COMPLETED), completed)

    eventually(is_idle, 240, "all jobs sleep or have completed")


def test_three_commands_repair_exactly_the_wrong_jobs(tmp_path):
    place, source, ledger = Place(tmp_path), PAGE.files["billing.py"], tmp_path / "ledger.txt"
    client = place.client
    (tmp_path / "billing.py").write_text(source)
    with place.node(app="billing"):
        program = (
            "import billing, callboard\nfor order in range(1, 201): callboard.connect().push("
            "billing.credit.bind(order, 86_400 * (order > 48)), id=f'order:{order}')"
        )
        subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=place.env, check=True)
        settle(client, 48)
    right = [f"order:{order}" for order in ORDERS if order % 4]
    before = sorted(client.store.records(right))
    ledger.unlink()
    (tmp_path / "billing.py").write_text(source.replace("-500", "500"))
    commands = [shlex.split(command)[1:] for command in PAGE.commands]
    with place.node(app="billing"):
        assert "38 jobs would be rerun" in place.ok(*commands[1], "--dry-run")
        for command, shown in zip(commands, OUTPUTS, strict=True):
            printed = place.ok(*command)
            assert re.fullmatch(".*".join(map(re.escape, shown.split("..."))), printed, re.DOTALL), printed
        settle(client, 60)
        assert [place.run(*command, "--json").json["done"] for command in commands[1:]] == [{}, {}]
    assert len(commands) == 3
    assert sorted(ledger.read_text().splitlines()) == sorted(f"credit {order} 500" for order in COMPLETED[3::4])
    assert {job.step.result() for job in client.queue.jobs(state="delayed", step="amount", limit=200)} == {500}
    assert sorted(client.store.records(right)) == before
    subprocess.run([sys.executable, "-c", PAGE.script], cwd=tmp_path, env=place.env, check=True)

    assert place.run("fork", "order:1", "credit", "--id", "again", "--json").json["steps"] == {"credit": 1}
    assert "fork of   order:1" in place.ok("job", "again")
    assert "order:199: runs again from notify" in place.ok("rerun", "order:199", "notify")
    assert place.run("rerun", "--all", "--job", "order:198", "--from", "credit").code == 1
    assert place.run("cancel", "order:198", "--tenant", "acme").code == place.run("cancel", "--all").code == 2
    assert "151 jobs cancelled" in place.ok("cancel", "--all", "--step", "grace", "--step-state", "open")


def test_waiting_orders_get_the_new_step_unless_it_has_a_version(tmp_path):
    place, text = Place(tmp_path), text_of("durable/deploys.md:change")
    before, after, versioned = (code for mark, _kind, code in BLOCK.findall(text) if mark == "file: shop.py")
    strict, accepting = (shlex.split(command)[1:] for command in read("durable/deploys.md:change").commands)
    queue = place.client.queue

    def deploy(source):
        (tmp_path / "shop.py").write_text(source)

    def push(*numbers):
        program = f"import shop\nfor n in {numbers}: shop.order.using(id=f'order:{{n}}').push(n)"
        env = place.env | {"CALLBOARD_STORE": queue.url}
        subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=env, check=True)

    def approve(*numbers):
        for number in numbers:
            queue.send(f"order:{number}", "approved")
        place.ok("node", "--app", "shop", "--burst")

    deploy(before)
    push(1, 2)
    place.ok("node", "--app", "shop", "--burst")

    deploy(after)
    checked = place.run(*strict)
    assert checked.code == 1
    assert re.search(r"--app shop\n(.*?)\.\.\.\n", text, re.DOTALL)[1] in checked.out
    place.ok(*accepting)
    approve(1)

    deploy(versioned)
    place.ok(*strict)
    cleaned = re.sub(r'@callboard.job\(name="order".*?\n\n\n', "", versioned, flags=re.DOTALL)
    deploy(cleaned)
    assert place.run(*strict).code == 1

    deploy(versioned)
    push(3)
    approve(2, 3)
    deploy(cleaned)
    place.ok(*strict)
    jobs = [queue.job(f"order:{number}") for number in (1, 2, 3)]
    assert [(job.name, job.state, "reserve" in queue.steps(job.id)) for job in jobs] == [
        ("order", "completed", True),
        ("order", "completed", False),
        ("order@2", "completed", True),
    ]
