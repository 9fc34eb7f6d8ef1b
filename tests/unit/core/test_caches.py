"""Caches that a node trims."""

from types import SimpleNamespace

from callboard.core.caches import WorkingSet, trim_caches
from callboard.core.storage.key_lists import key_of_list
from callboard.runtime import serve


def test_working_set_keeps_only_the_results_in_use():
    computed = []
    cache = WorkingSet(computed.append, 10)
    for keys in ("aab", "a", "ab"):
        for key in keys:
            cache.get(key)
        trim_caches()
    assert computed == ["a", "b", "b"]


def test_working_set_is_bounded_without_trims():
    computed = []
    cache = WorkingSet(computed.append, 2)
    for key in "abcdefa":
        cache.get(key)
    assert computed.count("a") == 2


def test_running_node_drops_cached_keys_and_garbage(monkeypatch):
    calls, exit_codes = [], iter([None, 0])
    monkeypatch.setattr(serve, "gc", SimpleNamespace(collect=lambda: calls.append("collect")))
    key_of_list("a list")
    serve._wait(SimpleNamespace(wait=lambda _: next(exit_codes)), SimpleNamespace(ended=lambda: calls.append("ended")))
    assert (key_of_list.cache_info().currsize, calls) == (0, ["collect", "ended"])
