"""The addresses that variables and this folder's settings file name, for programs."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

from callboard.config.addresses import canonical_url, check_memory, meant_address, service_of
from callboard.config.environment_keys import CLUSTER_ADDRESS, STORE_ADDRESS, address_of_environment

_ADDRESSES: Final = frozenset({"store", "store_file", "cluster", "cluster_file"})


def named_store() -> str:
    """Return the store address from the environment, else from the settings file, or "". Raises UsageError."""
    return address_of_environment(STORE_ADDRESS) or _of_folder(Path.cwd())[0]


def named_cluster(store: str) -> str:
    """Return the cluster address from the environment, else from the settings file if that names this store, or "".

    Args:
        store: The store's address, from `canonical_url`.

    Raises:
        UsageError: The variable or the file can't be read.
    """
    if found := address_of_environment(CLUSTER_ADDRESS):
        return found
    named, cluster = _of_folder(Path.cwd())
    return cluster if cluster and canonical_url(named) == store else ""


def checked_addresses(store: str, cluster: str | None) -> tuple[str, str | None]:
    """Validate a store and a cluster address. Raises UsageError.

    The cluster is None if it is the store's own database.
    """
    store = meant_address(store)
    service_of(store, "store")
    if cluster is not None:
        cluster = meant_address(cluster)
        service_of(cluster, "cluster")
    return store, cluster


def cluster_beside(store: str, given: str | None) -> str:
    """Return a store's cluster address: the given one, else this folder's default, else the store itself.

    Raises:
        UnknownOption: The address is not that of a cluster backend.
        InvalidArgument: Only one of the two is in this process's memory.
    """
    in_memory = service_of(store, "store") == "memory"
    found = meant_address(given or "") or ("" if in_memory else named_cluster(store)) or store
    service_of(found, "cluster")
    check_memory(store, found)
    return found


@cache
def _of_folder(folder: Path) -> tuple[str, str]:
    """Return the store and cluster in a folder's settings, or empty strings. Cached, since each push asks."""
    from callboard.config.files import read_settings  # noqa: PLC0415 - a program mostly names its store
    from callboard.config.sources import SETTINGS, Config  # noqa: PLC0415 - as above

    if not _ADDRESSES & read_settings(folder, SETTINGS).values.keys():
        return "", ""
    config = Config(environ={}, folder=folder)
    return config.store, config.cluster or ""
