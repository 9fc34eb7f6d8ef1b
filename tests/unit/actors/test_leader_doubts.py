"""While a node may be suspected, the leader reads all counters: the next beat ends a suspicion."""

from __future__ import annotations

from types import SimpleNamespace

from callboard.actors.leader.failure_detector import FailureDetector
from callboard.core.messages import MembersSeen
from callboard.core.records import NodeInfo, SessionId, SessionView, Survey


def survey(counter=0):
    """The leader's own session and another one, whose counter this is."""
    return Survey(
        tuple(
            SessionView(SessionId(number), NodeInfo(f"n{number}", f"b{number}"), beats, 4.0, ())
            for number, beats in ((1, 0), (2, counter))
        ),
        {},
    )


def test_doubts_begin_with_a_term_or_member_change_and_end_with_a_heartbeat():
    suspicion = FailureDetector(
        SimpleNamespace(
            config=SimpleNamespace(session_ttl_s=4.0),
            directory=SimpleNamespace(tell=lambda *_: True),
            info=NodeInfo("n1", "b1"),
            deposed=[""],
            emit=lambda *_, **__: None,
        )
    )
    suspicion.begin(0.5)
    assert suspicion.doubts
    assert len(suspicion.trusted(survey()).sessions) == 2
    assert not suspicion.doubts
    suspicion.ask(survey().sessions, 0.0)
    assert suspicion.on_members(MembersSeen(1, ("b1",)))
    assert suspicion.doubts, "the other one may be no member, and have beaten since"
    assert len(suspicion.trusted(survey()).sessions) == 1
    assert suspicion.doubts
    assert len(suspicion.trusted(survey(counter=1)).sessions) == 2
    assert not suspicion.doubts
