"""`callboard cluster`: switching a store to another cluster backend."""

from __future__ import annotations

from typing import Any

import click

from callboard.backends.clock import SystemClock
from callboard.cli.main import HelpGroup
from callboard.cli.options import EXIT_CODES, client_of, common_options, yes_option
from callboard.cli.output import echo_done
from callboard.config.addresses import mask_url
from callboard.config.sources import Config
from callboard.config.stores import open_cluster
from callboard.core.messages import AdoptCluster


@click.group("cluster", cls=HelpGroup, invoke_without_command=True, epilog=EXIT_CODES)
def cluster() -> None:
    """Change the cluster backend that elects a store's leader.

    \b
      callboard cluster adopt --cluster redis://...
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is


@cluster.command("adopt", epilog=EXIT_CODES)
@yes_option
@common_options
def adopt(*, yes: bool, as_json: bool, **flags: Any) -> None:
    """Switch the store to the cluster backend that the settings name.

    \b
      callboard cluster adopt --store postgresql://... --cluster redis://...

    A store takes leaders from one cluster backend only. If you change it, or if it was emptied while no node ran, nodes
    report that their term is refused. Run this as soon as one node uses the new backend. From then on, the store
    refuses leaders of the old one. Running jobs finish.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    config = Config(flags)
    client = client_of(config)
    url = config.cluster or config.store
    backend = open_cluster(url, SystemClock())
    try:
        cluster_id, name = backend.cluster_id, backend.characteristics.name
    finally:
        backend.close()
    fence = client.store.fence()
    before = {"cluster_id": fence.cluster_id, "backend": fence.backend}
    now = {"cluster_id": cluster_id, "backend": name}
    same = bool(fence.epoch) and before == now  # still sent: it admits terms of a backend that was reset
    if not yes and not same:
        known = f"{before['backend']} {before['cluster_id']}" if fence.epoch else "no backend yet"
        click.confirm(
            f"The store takes leaders from {known}. Switch to {name} {cluster_id} at {mask_url(url)} from now on?",
            abort=True,
            err=True,
        )
    client.order(AdoptCluster(cluster_id, name))
    since = "as before" if same else "from now on"
    echo_done(
        f"the store takes leaders from {name} {cluster_id} {since}", {"before": before, "now": now}, as_json=as_json
    )
