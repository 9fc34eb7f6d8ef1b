"""A Worker in a shell or notebook, whose own jobs no node can import."""

import sys

import pytest

import callboard
from callboard.core.registry import registry
from callboard.runtime.embedded_worker import app_of_this_program


def test_it_runs_the_jobs_of_modules_and_warns_of_the_others(monkeypatch):
    origins = {"__main__"}
    monkeypatch.setitem(sys.modules, "__main__", type(sys)("__main__"))
    monkeypatch.setattr(type(registry), "origins", lambda _: origins)
    with pytest.raises(callboard.InvalidArgument, match="put them into a module"):
        app_of_this_program()
    origins.add("shop")
    with pytest.warns(UserWarning, match="runs only those of shop"):
        assert app_of_this_program() == ("shop",)
