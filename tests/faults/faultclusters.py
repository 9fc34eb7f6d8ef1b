"""Cluster backends for fault tests: the store itself, or a service on a real server."""

from __future__ import annotations

from contextlib import ExitStack
from urllib.parse import urlsplit, urlunsplit

import pytest
import servers
from clusterobjects import named
from faultkit import FULL
from servers import shared
from servers.proxy import Proxy

STORE = "store"
"""The cluster is in the job store's own database."""
SERVICES = ("redis", "etcd", "consul", "zookeeper")
PAIRS = (
    ("sqlite", STORE),
    ("postgresql", STORE),
    ("mariadb", STORE),
    ("redis", STORE),
    ("mysql", STORE),
    ("sqlite", "redis"),
    ("postgresql", "etcd"),
    ("sqlite", "consul"),
    ("postgresql", "zookeeper"),
)
"""A kind of store, and where its cluster is: each backend once, on a store that is none of its own."""


class Coordination:
    """The cluster of one test's nodes on a service: a name of its own on the server that all tests share, or a server.

    Attributes:
        kind: of the service.
        server: the test's own, to be killed, stopped and started as it likes; None where it is the shared one.
        proxy: before the server, where the test asked for one; every node goes through it.
        url: for the nodes, with its password.
    """

    def __init__(self, kind: str, *, own: bool = False, proxied: bool = False) -> None:
        """Start what is needed.

        Args:
            kind: one of SERVICES.
            own: a server of the test's own, else the shared one.
            proxied: its address is that of a proxy which can delay.
        """
        self.kind = kind
        self._ending = ExitStack()
        self.server = self._ending.enter_context(getattr(servers, kind)()) if own else None
        self.url = named(shared.url(kind) if self.server is None else self.server.url)
        self.proxy: Proxy | None = None
        if proxied:
            at = urlsplit(self.url)
            self.proxy = Proxy(at.port)
            self._ending.callback(self.proxy.close)
            netloc = at.netloc.replace(f":{at.port}", f":{self.proxy.port}")
            self.url = urlunsplit(at._replace(netloc=netloc))

    def close(self) -> None:
        """Stop the proxy, and the server if it is the test's own."""
        self._ending.close()


def on_clusters(*short: str, services: bool = False, mutants: tuple[tuple[str, str, str], ...] = ()):
    """Parametrize `kind` and `cluster`: with the full loads every pair of PAIRS, else these clusters.

    Args:
        short: for a run of the whole suite: a service's kind, or store:KIND for the cluster in such a store.
        services: no cluster in a store.
        mutants: further cases (kind, cluster, mutant); `mutant` is parametrized too then.
    """
    cases = [
        (kind, cluster, "")
        for kind, cluster in PAIRS
        if (FULL or (f"{STORE}:{kind}" if cluster == STORE else cluster) in short)
        and not (services and cluster == STORE)
    ]
    names, width = ("kind", "cluster", "mutant"), 3 if mutants else 2
    cases += mutants
    return pytest.mark.parametrize(
        names[:width], [case[:width] for case in cases], ids=["-".join(filter(None, case)) for case in cases]
    )
