"""Run faults on a cluster of separate hosts. Each scenario gets new network, mount and process namespaces."""

import argparse
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab_app import LEDGER
from lab_cluster import Cluster
from lab_network import UNSHARE, Network, namespaces
from lab_scenarios import SCENARIOS
from lab_servers import programs
from servers.packages import Missing

TIMEOUT_S = 900
TOOLS = ("unshare", "setpriv", "ip", "ss", "nft")
NEEDS = (
    "make cluster needs Linux, root (in a container: --privileged), and the packages iproute2, nftables and "
    "util-linux. It creates network namespaces, and leaves the machine's own network unchanged."
)


def show(text):
    print(text, flush=True)  # noqa: T201 - a script


def obstacle():
    """Return what this machine lacks, if anything."""
    if sys.platform != "linux" or os.geteuid():
        return "This is not root on Linux."
    if absent := [tool for tool in TOOLS if not shutil.which(tool)]:
        return f"Not found: {', '.join(absent)}."
    probe = subprocess.run([*UNSHARE, "nft", "add table ip probe"], capture_output=True, text=True, check=False)
    return probe.returncode and f"This failed: {probe.stderr.strip()}"


def play(name, size, logs, outer):
    """Play a scenario, as the first process of its namespaces. Its exit ends all others."""
    cluster, code = Cluster(Network(outer, logs), size), 0
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 65_536),) * 2)
    try:
        SCENARIOS[name].play(cluster)
    except Exception as error:  # noqa: BLE001 - reported as the scenario's failure
        traceback.print_exc()
        cluster.report.append(f"{type(error).__name__}: {error}")
        code = 1
    shutil.copy(LEDGER, logs)
    (logs / "report").write_text("\n".join(cluster.report))
    os._exit(code)


def launch(name, size, logs):
    """Run a scenario, show its report, and return whether it passed."""
    logs.mkdir()
    (logs / "report").write_text(f"it crashed, or took over {TIMEOUT_S} s")
    variables = {
        key: value
        for key, value in os.environ.items()
        if key.startswith("CALLBOARD_TEST_")
        or not (key.startswith(("CALLBOARD_", "QUEUE_", "PG")) or key.lower().endswith("_proxy"))
    }
    began_s = time.monotonic()
    with (logs / "scenario.log").open("w") as log:
        try:
            passed = not subprocess.run(
                [
                    "setpriv",
                    "--pdeathsig=KILL",
                    *UNSHARE,
                    sys.executable,
                    __file__,
                    name,
                    f"--nodes={size}",
                    "--inside",
                    logs,
                    *namespaces(),
                ],
                stdout=log,
                stderr=log,
                env=variables,
                timeout=TIMEOUT_S,
                check=False,
            ).returncode
        except subprocess.TimeoutExpired:
            passed = False
    head = f"{name}: {'passed' if passed else 'FAILED'} in {time.monotonic() - began_s:.0f} s"
    show("\n    ".join((head, *(logs / "report").read_text().splitlines())))
    return passed


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("names", nargs="*", help="scenarios, or the beginnings of their names (default: all)")
    parser.add_argument("--nodes", type=int, default=100, help="nodes of the large scenarios (default: 100)")
    parser.add_argument("--jobs", type=int, default=5, help="other scenarios to run at once (default: 5)")
    parser.add_argument("--keep", action="store_true", help="keep the logs even if all pass")
    parser.add_argument("--inside", nargs=4, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        play(options.names[0], options.nodes, Path(options.inside[0]), options.inside[1:])
    if unknown := [start for start in options.names if not any(name.startswith(start) for name in SCENARIOS)]:
        parser.error(f"no scenario begins with {unknown[0]!r}; there are {', '.join(SCENARIOS)}")
    if options.nodes < 3 or options.jobs < 1:
        parser.error("--nodes must be at least 3, and --jobs at least 1")
    if lacking := obstacle():
        sys.exit(f"{NEEDS} {lacking}")
    names = [name for name in SCENARIOS if name.startswith(tuple(options.names) or "")]
    try:
        for server in sorted({server for name in names for server in SCENARIOS[name].servers}):
            programs(server)
    except Missing as error:
        sys.exit(str(error))
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the scenarios end with this process
    logs, results = Path(tempfile.mkdtemp(prefix="callboard-cluster-")), []
    show(f"Scenarios: {len(names)}. Their logs are in {logs}, and stay if one fails.")
    for alone in (False, True):
        with ThreadPoolExecutor(1 if alone else options.jobs) as pool:
            results += pool.map(
                lambda name: launch(name, options.nodes, logs / name),
                [name for name in names if SCENARIOS[name].runs_alone is alone],
            )
    show(f"{sum(results)} of {len(results)} passed")
    if all(results) and not options.keep:
        shutil.rmtree(logs)
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
