"""The examples of the last release's manual, and its examples/, run on the working tree.

`EXAMPLE` is a `-k` expression that chooses among the tests of each file, such as a page's name.
"""

from __future__ import annotations

import os
from pathlib import PurePosixPath

import pytest
from last_examples import DIFFERENCES, TESTS, complaints, lay_out, run

pytestmark = pytest.mark.slow

FILES = {PurePosixPath(path).name: path for path in TESTS}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("file", FILES)
def test_the_last_release_s_examples_run(file, tmp_path):
    (folder := tmp_path / "tree").mkdir()
    lay_out(folder)
    path, chosen = FILES[file], os.environ.get("EXAMPLE")
    intended = [one for one in DIFFERENCES if one.file == file]

    errors = run(folder, path, "-k", f"({TESTS[path]}) and ({chosen or 'test'})")

    if found := complaints(errors, intended):
        pytest.fail("\n\n".join(found), pytrace=False)
    if not chosen:
        assert errors, "its expression chooses no test"
        assert [one.test for one in intended if one.test not in errors] == [], "entries for tests that it lacks"
    if all(error is None for error in errors.values()):
        pytest.skip("none of its tests has run")
    if upgraded := [one for one in intended if one.edits and errors.get(one.test)]:
        for edit in dict.fromkeys(edit for one in upgraded for edit in one.edits):
            edit.apply(folder)
        errors = run(folder, *(f"{path}::{one.test}" for one in upgraded))
        assert errors == {one.test: "" for one in upgraded}, "after the upgrade steps"
