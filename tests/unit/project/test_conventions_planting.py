"""A mutant that no longer fits the code is found without running it."""

import pytest
from kit import ROOT
from planting import CheckedPatch


class Counter:
    def add(self, amount, step=1, *, twice=False):
        return amount + step + twice


@pytest.mark.parametrize(
    ("name", "mutant", "said"),
    [
        ("plus", lambda *_, **__: 0, "no attribute 'plus'"),
        ("add", lambda _self, _amount, _step: 0, "no longer fits Counter.add"),
        ("add", lambda _self, _amount, _step, _more, **_: 0, "no longer fits Counter.add"),
        ("add", lambda self, *_, **__: self._renamed_long_ago(), "has no .*_renamed_long_ago"),
    ],
)
def test_a_stale_replacement_is_refused(name, mutant, said):
    with CheckedPatch.context() as patch, pytest.raises((AssertionError, AttributeError), match=said):
        patch.setattr(Counter, name, mutant)


def test_each_file_of_mutants_checks_that_they_apply():
    files = (ROOT / "tests").rglob("test_*mutants*.py")
    assert [file.name for file in files if "\ndef test_every_mutant_applies(" not in file.read_text()] == []
