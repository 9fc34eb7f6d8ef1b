"""For the fault tests: a fleet of nodes that ends with its test, and keeps the history of one that failed."""

import itertools
import shutil
import tempfile
from pathlib import Path

import canaries
import faultkit
import pytest
from faultclusters import STORE, Coordination
from faulthistory import Inconclusive, Violation
from faultstores import Home

_failed = pytest.StashKey()
_runs = pytest.StashKey()
RUNS_MAX = 4
"""Runs of a test whose fault strikes nothing; most that need a second one pass in it."""


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """Run a test again, on new nodes, when its fault never bit: on a busy machine a kill may come between two jobs."""
    try:
        return (yield)
    except Inconclusive as error:
        runs = pyfuncitem.stash.get(_runs, 1)
        if runs == RUNS_MAX or "fleet" not in pyfuncitem.funcargs:
            raise
        pyfuncitem.stash[_runs] = runs + 1
        pyfuncitem.funcargs["fleet"].close()
        faultkit.tell(f"run {runs} of {pyfuncitem.name} showed nothing, so there was another: {error}")
    return pyfuncitem.ihook.pytest_pyfunc_call(pyfuncitem=pyfuncitem)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Let the fixture know how the test ended, and the summary what it measured."""
    report = yield
    if call.when == "call":
        item.stash[_failed] = report.failed
        report.user_properties += [("figures", f"{line} [seed {faultkit.SEED}]") for line in faultkit.remarks]
        faultkit.remarks.clear()
    return report


class Fleets:
    """Makes the fleets of one test: `fleet(*plants, kind="redis", slots=2, ...)`, see faultkit.Fleet.

    SQLite is the default. `cluster="etcd"` puts the election on that service, with `cluster_options` as for
    faultclusters.Coordination.
    """

    def __init__(self) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="callboard-faults-"))
        self.shown = []
        self._made, self._homes, self._numbers = [], [], itertools.count()

    def __call__(
        self, *plants, kind="sqlite", clock_s=None, proxied=False, cluster=STORE, cluster_options=None, **settings
    ):
        """Make one."""
        folder = self.home / f"fleet-{next(self._numbers)}"
        if kind != "sqlite":
            self._homes.append(Home(kind, clock_s, proxied=proxied))
            settings["store"] = self._homes[-1]
        if cluster != STORE:
            self._homes.append(Coordination(cluster, **(cluster_options or {})))
            settings["cluster"] = self._homes[-1]
        folder.mkdir()
        self._made.append(faultkit.Fleet(folder, *plants, **settings))
        return self._made[-1]

    def close(self):
        """End the nodes, then the servers."""
        while self._made:
            self.shown.append(self._made.pop(0).close())
        while self._homes:
            self._homes.pop(0).close()


@pytest.fixture
def fleet(request):
    """Make a fleet: see Fleets."""
    print(f"CALLBOARD_TEST_SEED={faultkit.SEED}")  # noqa: T201 - shown when the test fails, to run the same again
    fleets = Fleets()
    yield fleets
    fleets.close()
    if request.node.stash.get(_failed, True):
        print(f"the history is kept in {fleets.home}")  # noqa: T201 - shown with the failure
    else:
        shutil.rmtree(fleets.home)
    canaries.none_in("\n".join(fleets.shown), "what the nodes showed")


@pytest.fixture
def caught():
    """Run a check that must raise Violation under a mutant, and nothing without one: `caught(mutant, check)`."""

    def run(mutant, check):
        if not mutant:
            check()
            return
        with pytest.raises(Violation) as found:
            check()
        faultkit.tell(f"mutant {mutant} caught: {found.value}"[:150])

    return run
