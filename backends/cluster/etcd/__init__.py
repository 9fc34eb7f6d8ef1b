"""The cluster on etcd."""

from __future__ import annotations

from importlib.util import find_spec

from callboard.backends.extras import not_installed

if find_spec("etcd3") is None:
    raise not_installed("an etcd address needs", "python3-etcd3", "etcd")
if find_spec("h2") is None:
    raise not_installed("an etcd address needs", "h2", "etcd")

from .backend import EtcdCluster, open_etcd_cluster

__all__ = ["EtcdCluster", "open_etcd_cluster"]
