"""The example library_index on three nodes, whose leader is killed -9 on the way: every file is in the index, once."""

import sqlite3
import sysconfig
from contextlib import closing
from pathlib import Path

import pytest
from examplekit import EXAMPLES, load_jobs
from faultclusters import on_clusters
from faulthistory import COMPLETED, FAILED, bit, hold
from faultkit import FULL, READY_S, boot_s, tell
from kit import eventually

NAME = "library_index"
LIBRARY = Path(sysconfig.get_path("stdlib"))
NOT_OURS = {"site-packages", "dist-packages", "__pycache__"}
PARTS = ("",) if FULL else ("asyncio", "email", "encodings", "json")

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300 if FULL else 120), pytest.mark.slow]


def library():
    """The files to index, by path below the library."""
    found = {path.relative_to(LIBRARY) for part in PARTS for path in (LIBRARY / part).rglob("*.py")}
    return sorted(str(path) for path in found if not NOT_OURS & set(path.parts))


def query(index, sql):
    """Read the index."""
    with closing(sqlite3.connect(f"file:{index}?mode=ro", uri=True, timeout=10)) as db:
        return db.execute(sql).fetchall()


@on_clusters("redis")
def test_every_file_is_indexed_once_though_the_leader_is_killed(fleet, kind, cluster):
    nodes = fleet(kind=kind, cluster=cluster, lease_ttl_s=1.0, app=str(EXAMPLES / NAME / "jobs.py"), serves="index")
    nodes.start_all("n1", "n2", "n3")
    jobs, index, paths = load_jobs(NAME), str(nodes.folder / "index.db"), library()
    jobs.create_index(index)
    begun_s = boot_s()
    nodes.queue.push_many(
        [jobs.index_module.bind(index, str(LIBRARY), path) for path in paths], ids=[f"index:{path}" for path in paths]
    )
    eventually(lambda: len(query(index, "SELECT path FROM modules")) > len(paths) / 4, READY_S, "a quarter is indexed")
    leader = nodes.leader()
    death = nodes.kill(leader)
    done = len(query(index, "SELECT path FROM modules"))
    bit(done < len(paths) - 20, "the leader was killed too late")
    hold(nodes.settle(120.0), "G2", "not every file was indexed")
    took_s = boot_s() - begun_s
    check(index, paths, nodes)
    bit(nodes.leader() is not leader, "leadership never changed")
    tell(
        f"library_index, jobs on {kind}, cluster {cluster}: {len(paths)} files in {took_s:.1f} s on three nodes, the "
        f"leader killed -9 after {done}, with {len(death.running)} taken: every file once in the index"
    )


def check(index, paths, nodes):
    """Each file is in the index, or on the failed list for what it is; none twice."""
    rows = query(index, "SELECT path, functions, classes FROM modules")
    states = {row.id.removeprefix("index:"): row.state for row in nodes.file.rows().values()}
    indexed = sorted(path for path, _, _ in rows)
    hold(
        indexed == sorted(path for path, state in states.items() if state == COMPLETED),
        "G2",
        "the index and the store's completed jobs differ",
    )
    failed = {path for path, state in states.items() if state == FAILED}
    hold(sorted({*indexed, *failed}) == paths and not failed & set(indexed), "G2", "a file is missing, or a stranger")
    hold(FULL or not failed, "G2", f"no Python: {failed}")
    counts = dict(query(index, "SELECT path, count(*) FROM definitions GROUP BY path"))
    twice = [path for path, functions, classes in rows if counts.get(path, 0) != functions + classes]
    hold(not twice, "G2", f"written twice: {twice[:5]}")
