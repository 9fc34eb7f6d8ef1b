"""The two parts of a leader's round, each written by itself."""

from __future__ import annotations

from typing import NamedTuple

from callboard.core.limits.stored_admission import admission_changes, admission_receipt
from callboard.core.workflows.stored_plans import flow_changes


class FlowReceipt(NamedTuple):
    moved: int
    ready: int


def apply_admission(store, epoch, version, acks, steps, spent):
    written = store.apply_changes(admission_changes(version, acks, steps, spent), epoch)
    return admission_receipt(version, acks, steps, written)


def advance_flows(store, epoch, moves):
    written = store.apply_changes(flow_changes(store, moves), epoch)
    return FlowReceipt(sum(written.done), written.ready)
