"""Durable jobs on hand-driven nodes, with a dashboard."""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING

from durable_rig import Days
from webkit import Board

import callboard
from callboard.monitoring.why import reason_of
from callboard.reads.histories import read_history

if TYPE_CHECKING:
    import pytest
    from storekit import Rig


class Shown(Days):
    """With a board for one who may give orders. The nodes are made up, so none is asked."""

    def __init__(self, rig: Rig) -> None:
        super().__init__(rig)
        rig.node("leader", boot_id="boot-1", capacity=0)
        self.board = self.board_for("operate")

    def board_for(self, role: str, **how) -> Board:
        board = Board(f"memory://{uuid.uuid4().hex}", role, **how)
        board.client._target.queue = self.queue
        return board

    def why(self, job_id: str):
        return reason_of(self.board.client, self.rig.record(job_id))

    def page(self, path: str, **query) -> str:
        self.board.site._reads.renew()
        return self.board.page(path, **query)

    def history(self, job_id: str):
        return read_history(self.rig.store, self.rig.record(job_id))


def shown_on(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> Shown:
    """Return a `Shown` whose client asks no node."""
    monkeypatch.setattr(callboard.Client, "_fresh_statuses", lambda *_: {})
    monkeypatch.setattr(callboard.Client, "_ask_each", lambda *_: {})
    monkeypatch.setattr(callboard.Client, "_is_leaderless", lambda *_: False)
    monkeypatch.setattr(callboard.Client, "_live", lambda self: (tuple(self.store.sessions()), None))
    monkeypatch.setattr(callboard.Client, "events", lambda *_, **__: iter(()))
    return Shown(rig)
