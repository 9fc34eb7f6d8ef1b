"""As `fill_store.py`, by callboard 40637f4: all of that, and what this release can store beyond it."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import fill_store
import upgrade_more as more
from fill_store import FOR_YEARS_S, command, start_node, until
from upgrade_app import add, hold, report

import callboard
from callboard import Tenant, Workflow, chain, chord, result

NEW_YEAR = "0 0 1 1 *"
YEAR_MS = 365 * 86_400_000
WORKER = ("--role=worker", "--app=upgrade_more")


class Shop(fill_store.Shop):
    """The store while it is filled."""

    def before(self) -> None:
        """What the first leader finds."""
        Path("hold-news").touch()
        self.client.pause("shared")
        self.client.limit_key("stripe", running=2)
        self.client.limit_key("account:*", running=2)
        self.client.limit_key("api", running=5, rate=2, per=FOR_YEARS_S)
        self.entry("fired", missed="all", queue="ticks")

    def entry(self, name: str, **options: object) -> None:
        """One that has missed two ticks."""
        with callboard.Scheduler(self.queue) as scheduler:
            scheduler.add(report.bind(f"tick {name}"), NEW_YEAR, name, window=FOR_YEARS_S, **options)
        (row,) = self.client.store.schedules([name])
        self.client.store.remove_schedule(name)
        self.client.store.put_schedule(row._replace(last_tick_ms=row.last_tick_ms - 2 * YEAR_MS))

    def early(self) -> None:
        """Ids that are forgotten, a minute that a node noted when it stopped, a job that lost two nodes."""
        node = start_node("node-0", "early:1", flags=WORKER)
        self.queue.result(self.queue.push(add.bind(1, 1), id="forgotten", queue="early"), 60)
        node.terminate()
        node.wait()
        command("prune", "--yes")
        self.push("alone", hold.bind(), queue="risky")
        for losses in (1, 2):
            node = start_node(f"lost-{losses}", "risky:1", flags=WORKER)
            self.wait("alone", "RUNNING", begun=True)
            time.sleep(2)  # a node that dies just after a job's start costs it nothing
            node.kill()
            node.wait()
            until(lambda losses=losses: self.queue.job("alone").losses == losses, "it is lost")
        until(lambda: len(self.queue.jobs(queue="ticks")) == 2, "both ticks fired")
        self.client.purge("ticks")  # their ids are free: nothing but the entry keeps them from firing again

    def meanwhile(self) -> None:
        """What a third node is at when all are killed."""
        self.worker = start_node("node-3", "flows:5", "limited:4", "narrow:1", flags=WORKER)
        self.workflows()
        self.limits()
        self.push("steps-failed", more.settle.bind("7"))
        self.push("steps-running", more.settle.bind("8", "hold"))
        self.wait("steps-failed", "FAILED")
        self.wait("steps-running", "RUNNING", begun=True)

    def workflows(self) -> None:
        """Each as far as it comes: no node serves the queue `slow`."""
        plus, gather = more.plus.bind, more.gather.bind
        flows = {
            "over": chord([plus(f"over {n}", n, n) for n in range(3)], gather("over end", result())),
            "chain": Workflow("chain")
            .add("a", plus("chain a", 1, 2))
            .add("b", plus("chain b", result("a"), 10, "hold"))
            .add("c", plus("chain c", result("b"), result("a"))),
            "chord": Workflow("chord")
            .add("parts", [(more.slow_plus if n % 2 else more.plus).bind(f"chord {n}", n, 10) for n in range(5)])
            .add("end", gather("chord end", result("parts"))),
            "broken": Workflow("broken")
            .add("a", plus("broken a", 2, 3))
            .add("b", more.brittle.bind("broken b", result("a")))
            .add("c", plus("broken c", result("a"), result("b")))
            .add("tidy", report.bind("broken tidy"), after="c", always=True, queue="flows"),
            "grown": Workflow("grown")
            .add("find", more.find.bind("grown"))
            .add("end", plus("grown end", result("find"), 0)),
            "unheard": Workflow()
            .add("a", plus("unheard a", 20, 1, "hold-news"))
            .add("b", plus("unheard b", result("a"), result("a")), limit="stripe-of-flows"),
        }
        for name, flow in flows.items():
            self.push(name, flow, tags=["flow"])
        self.wait("over", "COMPLETED")
        self.wait("broken", "FAILED")
        for job_id in ("chain~b", "unheard~a"):
            self.wait(job_id, "RUNNING", begun=True)
        until(lambda: self.queue.steps("chord")["parts"].done == 3, "three parts are done")
        until(lambda: self.queue.steps("grown")["find"].done, "pages are found")
        self.wait("grown~pages~2", "READY")
        self.ids += [
            "chain~a",
            "chain~b",
            "chain~c",
            "chord~parts~0",
            "chord~parts~1",
            "chord~end",
            "broken~b",
            "broken~c",
            "broken~tidy",
            "grown~pages~0",
            "grown~end",
            "unheard~a",
            "unheard~b",
        ]

    def limits(self) -> None:
        """Jobs that hold keys, and some in each kind of line."""
        for number in range(3):
            self.push(f"rated-{number}", report.bind(f"rated {number}"), queue="limited", limit="api")
        self.push("key-failed", more.brittle.bind("key failed", 1), queue="limited", limit="other")
        for job_id, state in (("rated-0", "COMPLETED"), ("rated-1", "COMPLETED"), ("key-failed", "FAILED")):
            self.wait(job_id, state)
        self.push("no-slot-left", hold.bind(), queue="narrow")
        self.wait("no-slot-left", "RUNNING", begun=True)
        for key, queue, state in (("stripe", "limited", "RUNNING"), ("account:1", "narrow", "READY")):
            for number in range(4):  # the last one overtakes in the line, but takes nobody's key
                self.push(f"{key}-{number}", more.occupy.bind(key), queue=queue, limit=key, priority=number // 3)
                if number < 2:
                    self.wait(f"{key}-{number}", state, begun=state == "RUNNING")
        self.push("key-later", report.bind("key later"), queue="limited", limit="other", delay=FOR_YEARS_S)
        self.push("key-rests", report.bind("key rests"), queue="shared", limit=["other", "another"])
        for tenant, jobs in (("acme", 12), (Tenant("globex", weight=2), 3)):
            name = getattr(tenant, "name", tenant)
            for number in range(jobs):
                self.push(f"{name}-{number}", report.bind(f"{name} {number}"), queue="shared", tenant=tenant)

    def without_leader(self) -> None:
        """News that nobody hears."""
        Path("hold-news").unlink()
        self.wait("unheard~a", "COMPLETED")
        self.worker.kill()
        self.worker.wait()
        for job_id in ("unknown", "retried"):  # on its shelf; not due yet
            self.wait(job_id, "DELAYED")
        self.push("unseen", chain(more.plus.bind("unseen a", 1, 1), more.plus.bind("unseen b", result(), 5)))
        for number in range(3):
            self.push(f"account:2-{number}", more.occupy.bind("account:2"), queue="limited", limit="account:2")
        self.entry("owed", missed="once", queue="cron")
        self.entry("resting", missed="all", queue="cron")
        self.client.pause_entry("resting")
        scheduler = callboard.Scheduler(self.queue)
        for name in ("kept", "dropped"):
            scheduler.add(report.bind(name), "0 0 29 2 *", name, queue="nobody", limit="other")
        scheduler.sync("shop")

    def questions(self) -> list[tuple[str, ...]]:
        """Commands that tell of all this."""
        return [
            *super().questions(),
            ("limit",),
            ("limit", "bounded"),
            ("failed", "show", "broken"),
            ("jobs", "--tag", "flow"),
            *(("jobs", "--state", state, "--limit", "1000") for state in ("waiting", "completed", "cancelled")),
        ]


if __name__ == "__main__":
    fill_store.main(Shop, *sys.argv[1:])
