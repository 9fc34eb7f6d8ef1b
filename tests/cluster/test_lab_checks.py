"""The verdicts and the guards of `make cluster`."""

import lab_network
import pytest
from lab_ledger import Effect, Excuse, ledger_errors, stalled_s

FIRST, SECOND = Effect("keyed", 1, "n1", 0.0, 1.0), Effect("keyed", 2, "n2", 1.0, 2.0)
AGAIN = Effect("keyed", 1, "n2", 8.0, 9.0)


@pytest.mark.parametrize(
    ("effects", "excuses", "errors"),
    [
        ([FIRST, SECOND], [], []),
        ([FIRST], [], ["missing"]),
        ([FIRST, SECOND, AGAIN._replace(kind="refund")], [], ["unexpected"]),
        ([FIRST, SECOND, AGAIN], [Excuse("n1", 0.5, 3.0)], []),
        ([FIRST, SECOND, AGAIN], [Excuse("n2", 7.0, 9.5)], []),
        ([FIRST, SECOND, AGAIN], [Excuse("n2", 0.5, 3.0), Excuse("n1", 2.0, 9.0)], ["repeated without a cause"]),
        ([FIRST, SECOND._replace(began_s=0.5)], [], ["a key was held twice"]),
    ],
)
def test_a_ledger_has_each_effect_once_unless_its_host_was_lost(effects, excuses, errors):
    assert [text.split(":")[0] for text in ledger_errors(effects, {FIRST[:2], SECOND[:2]}, excuses)] == errors


def test_a_stall_may_last_to_the_end():
    assert [stalled_s([FIRST, SECOND, AGAIN], 0.0, until_s) for until_s in (10.0, 20.0)] == [7.0, 12.0]


def test_no_command_runs_outside_the_lab_s_own_namespaces(monkeypatch, tmp_path):
    monkeypatch.setattr(lab_network, "run", lambda *command, **_: pytest.fail(f"it ran {command}"))
    monkeypatch.setattr(lab_network, "namespaces", lambda: ["net:1", "mnt:2", "pid:2"])
    monkeypatch.setattr(lab_network, "os", type("os", (), {"getpid": staticmethod(lambda: 1)}))
    with pytest.raises(SystemExit, match="namespaces of its own"):
        lab_network.Network(["net:1", "mnt:1", "pid:1"], tmp_path)
