"""A job's former names in the registry."""

from __future__ import annotations

import pytest

import callboard
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.registry import Registry, registry


def first() -> None: ...


def second() -> None: ...


def test_an_alias_has_the_jobs_version_unless_it_has_its_own():
    jobs = Registry()
    definition = jobs.add_function(first, "sync", "2", {"aliases": ["run_sync", "pull@1"]})
    assert jobs.spec("pull@1").names == ("sync@2", "run_sync@2", "pull@1")
    assert (jobs.get("run_sync@2"), jobs.find("run_sync"), jobs.names()) == (definition, None, ("sync@2",))


@pytest.mark.parametrize(("name", "aliases"), [("old", []), ("b", ["old"]), ("b", ["a"]), ("b", ["b"])])
def test_a_name_means_one_job(name, aliases):
    jobs = Registry()
    jobs.add_function(first, "a", None, {"aliases": ["old"]})
    with pytest.raises(InvalidJob, match="alias"):
        jobs.add_function(second, name, None, {"aliases": aliases})


def test_a_reloaded_job_gives_up_the_aliases_that_it_no_longer_has():
    jobs = Registry()
    for aliases in (["old"], ["old"], []):
        jobs.add_function(first, "a", None, {"aliases": aliases})
    assert jobs.find("old") is None
    jobs.add_function(second, "old", None, {})


@pytest.mark.parametrize("aliases", ["run_sync", [""], [7], [f"name{number}" for number in range(21)]])
def test_aliases_are_a_list_of_names(aliases):
    with pytest.raises(InvalidArgument, match="alias"):
        Registry().add_function(first, "a", None, {"aliases": aliases})


def test_a_class_does_not_pass_its_aliases_on_and_may_use_the_plain_word():
    class AliasedReport(callboard.Job):
        job_aliases = ("FormerReport",)

        def handle(self) -> None: ...

    class AliasedDigest(AliasedReport):
        aliases = ("of its own",)

    assert registry.get("FormerReport").target is AliasedReport
    assert registry.get(AliasedDigest.__name__).options.aliases is None
