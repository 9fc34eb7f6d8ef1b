"""The table of primitives is complete, and forks, reruns, purges, erasures and `why` go by it."""

from __future__ import annotations

import importlib
import pkgutil
from typing import get_args

import pytest
from durablekit import open_lab
from kit import ROOT

import callboard
from callboard.backends import durable
from callboard.backends.durable.waits import Checkpoint, Wait
from callboard.core.durable.events import Awaited, awaited_by, put_awaits
from callboard.core.durable.history import History
from callboard.core.durable.primitives import PRIMITIVES, WAITS, WORDING, PrimitiveSpec, Wording
from callboard.core.durable.steps import Primitive, WaitKind
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.monitoring.why import reason_of


@pytest.fixture
def lab():
    with open_lab() as made:
        yield made


@pytest.fixture
def set_cells(monkeypatch):
    return lambda **cells: monkeypatch.setitem(PRIMITIVES, "sleep", PRIMITIVES["sleep"]._replace(**cells))


def nap():
    callboard.current_job().sleep("nap {0}", 60)


def subclasses(kind):
    return [one for direct in kind.__subclasses__() for one in (direct, *subclasses(direct))]


@pytest.mark.parametrize("name", get_args(Primitive))
def test_no_cell_is_empty(name):
    row = PRIMITIVES[name]
    cells = row._asdict() | (row.wording._asdict() if isinstance(row.wording, Wording) else {})
    empty = [cell for cell, value in cells.items() if value in (None, "", ())]
    assert empty == (["hint"] if name == "sleep" else []), "only a sleep has no command that ends it"
    assert all(map(callable, (row.fork, row.rerun, row.purge, row.erase)))


def test_each_cell_is_required_and_explained():
    page = (ROOT / "docs/internals/extending.md").read_text()
    assert not PrimitiveSpec._field_defaults | Wording._field_defaults
    assert not [cell for cell in (*PrimitiveSpec._fields, *Wording._fields) if f"`{cell}`" not in page]


def test_the_rows_are_those_of_the_engine():
    for module in pkgutil.iter_modules(durable.__path__):
        importlib.import_module(f"{durable.__name__}.{module.name}")
    assert {(kind.primitive, issubclass(kind, Checkpoint)) for kind in subclasses(Wait)} == {
        (row.name, row.has_result) for row in PRIMITIVES.values()
    }
    assert list(WAITS) == [History({}).waits(row.name).key() for row in WAITS.values()]
    keys = [key for row in PRIMITIVES.values() for key in row.keys]
    assert len(keys) == len(set(keys))


@pytest.mark.parametrize("kind", WaitKind)
def test_each_kind_of_wait_has_words_and_is_stored_as_every_leader_knows_it(lab, kind):
    lab.start(nap)
    store = lab.queue.store
    for until_ms in (None, store.store_now_ms() + 5_000):
        awaited = Awaited(kind, "a {name}", store.store_now_ms(), until_ms, lab.id)
        store.apply_changes([Change([put_awaits(lab.id, awaited)], owner=lab.id)])
        assert awaited.stored[0] <= WaitKind.JOB
        assert awaited_by(store, [lab.id]) == {lab.id: awaited}
        assert "a {name}" in reason_of(callboard.Client(), store.job(lab.id)).sentence


def test_why_uses_the_wording(lab, monkeypatch):
    monkeypatch.setitem(
        WORDING,
        WaitKind.TIME,
        WORDING[WaitKind.TIME]._replace(code="rest", noun="its {name}", with_deadline="needs {noun}", hint="wake {id}"),
    )
    lab.start(nap)
    reason = reason_of(callboard.Client(), lab.queue.store.job(lab.id))
    assert (reason.code, reason.sentence) == ("rest", f"it needs its nap {{0}}; wake {lab.id}")


def test_fork_and_rerun_write_what_their_cells_return(lab, set_cells):
    def stored():
        return [one.data.decode() for one in lab.queue.store.read_entries([ByIds(DATA, ["own"])]).entries[0]]

    set_cells(
        fork=lambda original, _, fork_id: [Put(DATA, "own", original.job.id.encode(), fork_id)],
        rerun=lambda *_: [Drop(DATA, "own")],
    )
    lab.start(nap)
    lab.finish()
    fork_id = lab.queue.fork(lab.id)
    assert stored() == [lab.id]
    lab.queue.rerun(fork_id, "nap {0}")
    assert stored() == []


def test_purge_and_erasure_call_their_cells(lab, set_cells):
    calls = []
    set_cells(purge=lambda _, *scope: calls.append(scope), erase=lambda _, job_ids: calls.append(job_ids))
    lab.start(nap, tenant="ada")
    callboard.Client().purge("default", tenant="bob")
    callboard.Client().erase(tenant="ada", timeout=0)
    assert calls == [("default", "bob", None), [lab.id]]
