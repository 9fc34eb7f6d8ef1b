"""Broadcasts are signed, read within limits, and verified before use (S2)."""

from __future__ import annotations

import random

import pytest

from callboard.core.cluster.envelope import (
    AHEAD_MAX_S,
    BODY_MAX_BYTES,
    PARTS_MAX,
    SENDERS_MAX,
    WINDOW,
    BroadcastFilter,
    ClusterKeys,
    Envelope,
    Kind,
    Replays,
    Sender,
    parts_of,
    seal,
    unseal,
)
from callboard.core.codec import BROADCAST_MAX_BYTES, FRAME_MAX_BYTES, encode
from callboard.core.errors import CodecError, InvalidArgument, PayloadTooLarge

KEY, OLD, OTHER = "k" * 32, "o" * 40, "x" * 32
NOW_S = 1_700_000_000.0
TIMES = 1_000


def everyone(_sender):
    return True


def receiver(*keys, cluster_id="c1"):
    return BroadcastFilter(cluster_id, ClusterKeys(keys))


def broadcast(*keys, me="client-1", cluster_id="c1", body=b"body", at_s=NOW_S, **fields):
    return Sender(cluster_id, me, ClusterKeys(keys)).seal(Kind.REQUEST, body, at_s, **fields)


@pytest.fixture
def draw():
    seed = random.SystemRandom().randrange(2**32)
    print(f"seed {seed}")  # noqa: T201 - pytest shows it when the test fails
    return random.Random(seed)


def test_envelope_round_trips():
    envelope = Envelope("c1", "client-1", 7, "boot", Kind.REPLY, bytes(range(256)), "id", 2.5, 1, 3)
    for keys in (ClusterKeys(), ClusterKeys((KEY,))):
        assert unseal(seal(envelope, keys)).envelope == envelope


def accepted(judge, tries):
    """Count the messages that are accepted."""
    count = 0
    for data in tries:
        try:
            sealed = unseal(data)
        except CodecError:
            continue
        count += not judge.refusal(sealed, everyone, NOW_S)
    return count


def test_flipped_bit_is_rejected(draw):
    judge, tries = receiver(KEY), []
    for n in range(TIMES):
        data = bytearray(broadcast(KEY, me=f"client-{n}", body=draw.randbytes(draw.randrange(200))))
        data[draw.randrange(len(data))] ^= 1 << draw.randrange(8)
        tries.append(bytes(data))
    assert accepted(judge, tries) == 0


def test_replay_is_rejected(draw):
    judge, sender = receiver(KEY), Sender("c1", "client-1", ClusterKeys((KEY,)))
    came = [sender.seal(Kind.TELL, b"x", NOW_S) for _ in range(TIMES)]
    assert accepted(judge, came) == TIMES
    draw.shuffle(came)
    assert accepted(judge, came) == 0


def test_other_clusters_messages_are_rejected_even_with_the_same_key():
    assert accepted(receiver(KEY), [broadcast(KEY, cluster_id="c2", me=f"client-{n}") for n in range(TIMES)]) == 0


def test_sender_without_the_key_is_rejected(draw):
    tries = [broadcast(OTHER, me=f"client-{n}") for n in range(TIMES)] + [
        broadcast(me=f"client-{n}") for n in range(TIMES)
    ]
    assert accepted(receiver(KEY), tries) == 0
    forged = [encode([1, "", draw.randbytes(32), unseal(broadcast(KEY, me=f"client-{n}")).inner]) for n in range(TIMES)]
    assert accepted(receiver(KEY), forged) == 0
    swapped = unseal(broadcast(KEY))  # a true mac, of other bytes
    assert (
        accepted(receiver(KEY), [encode([1, swapped.key_id, swapped.mac, unseal(broadcast(KEY, body=b"y")).inner])])
        == 0
    )


def test_unknown_sender_is_rejected():
    judge = receiver(KEY)
    for n in range(TIMES):
        assert judge.refusal(unseal(broadcast(KEY, me=f"boot-{n}")), {"boot-x"}.__contains__, NOW_S) == "unknown sender"
    assert judge.refusal(unseal(broadcast(KEY, me="boot-x")), {"boot-x"}.__contains__, NOW_S) == ""


def test_rejection_reasons_are_distinct():
    refusal = [
        receiver(KEY).refusal(unseal(data), everyone, NOW_S)
        for data in (
            broadcast(KEY, cluster_id="c2"),
            broadcast(OTHER),
            broadcast(),
            broadcast(KEY, at_s=NOW_S + AHEAD_MAX_S + 1),
            broadcast(KEY),
        )
    ]
    assert refusal == ["another cluster", "not authentic", "not signed", "a day ahead", ""]


def test_two_keys_live_while_they_are_changed():
    old, both, new = receiver(OLD), receiver(KEY, OLD), receiver(KEY)
    assert (
        accepted(
            both, [broadcast(OLD, me="client-1"), broadcast(KEY, me="client-2"), broadcast(KEY, OLD, me="client-3")]
        )
        == 3
    )
    assert accepted(new, [broadcast(KEY, OLD)]) == 1  # the first signs
    assert accepted(old, [broadcast(KEY, OLD)]) == 0
    assert accepted(new, [broadcast(OLD)]) == 0


def test_without_a_key_the_backend_is_the_boundary():
    assert accepted(receiver(), [broadcast(), broadcast(KEY, me="client-2")]) == 2


def test_a_refused_message_burns_no_number():
    judge = receiver(KEY)
    assert accepted(judge, [broadcast(OTHER, me="client-1")]) == 0
    assert accepted(judge, [broadcast(KEY, me="client-1")]) == 1


def test_numbers_out_of_order_are_taken_within_the_window():
    replays = Replays()
    numbers = list(range(1, WINDOW + 1))
    assert all(replays.accept("a", number * 10) for number in reversed(numbers))
    assert not any(replays.accept("a", number * 10) for number in numbers)
    assert replays.accept("a", 10_000)
    assert not replays.accept("a", 5)  # older than all that is remembered: may have come


def test_senders_are_bounded_and_the_forgotten_ones_can_not_be_replayed():
    replays = Replays()
    for n in range(5 * SENDERS_MAX):
        assert replays.accept(f"client-{n}", n + 1)
    assert len(replays._seen) == SENDERS_MAX
    assert not any(replays.accept(f"client-{n}", n + 1) for n in range(5 * SENDERS_MAX))


def test_sender_with_the_lowest_last_number_is_evicted_first():
    replays = Replays(senders_max=3)
    assert all(replays.accept(sender, number) for sender, number in (("a", 1), ("b", 2), ("c", 3), ("a", 4), ("d", 5)))
    assert not replays.accept("b", 2)  # it had to go
    assert not replays.accept("a", 4)
    assert replays.accept("e", 3)  # beyond all that was forgotten


def test_a_sender_whose_clock_is_ahead_does_not_shut_out_new_ones_once_others_came():
    replays = Replays()
    assert replays.accept("an hour ahead", 10**9)
    assert all(replays.accept(f"client-{n}", n + 1) for n in range(3 * SENDERS_MAX))
    assert not replays.accept("an hour ahead", 10**9)


def test_a_senders_numbers_grow_even_when_its_clock_goes_back():
    sender = Sender("c1", "a", ClusterKeys())
    numbers = [unseal(sender.seal(Kind.TELL, b"", at_s)).envelope.sequence for at_s in (NOW_S, NOW_S, NOW_S - 3600)]
    assert numbers == [int(NOW_S * 1e6) + n for n in range(3)]


def test_sizes_are_bounded():
    long_names = {"target": "t" * 255, "correlation": "c" * 255}
    most = Sender("i" * 255, "s" * 255, ClusterKeys((KEY,))).seal(
        Kind.REPLY, b"x" * BODY_MAX_BYTES, NOW_S, part=PARTS_MAX - 1, parts=PARTS_MAX, **long_names
    )
    assert len(most) <= BROADCAST_MAX_BYTES
    unseal(most)
    with pytest.raises(PayloadTooLarge):
        broadcast(body=b"x" * (BODY_MAX_BYTES + 1))
    with pytest.raises(CodecError, match="limit"):
        unseal(b"\xc6" * (BROADCAST_MAX_BYTES + 1))
    whole = bytes(range(256)) * (FRAME_MAX_BYTES // 256)
    assert b"".join(parts_of(whole)) == whole
    assert len(parts_of(whole)) <= PARTS_MAX
    assert parts_of(b"") == (b"",)
    with pytest.raises(PayloadTooLarge):
        parts_of(whole + b"x")


@pytest.mark.parametrize(
    "change",
    [
        {"sender": ""},
        {"sender": "s" * 256},
        {"target": "t\n"},
        {"correlation": "c" * 256},
        {"sequence": 0},
        {"sequence": 2**63},
        {"sequence": -1},
        {"part": 1},
        {"parts": PARTS_MAX + 1},
        {"part": -1},
        {"timeout_s": -1.0},
        {"timeout_s": 1e9},
        {"timeout_s": float("nan")},
        {"kind": 9},
    ],
)
def test_values_out_of_their_limits_are_no_broadcast(change):
    fields = {
        "cluster_id": "c1",
        "sender": "a",
        "sequence": 1,
        "target": "",
        "kind": 0,
        "correlation": "",
        "timeout_s": 0.0,
        "part": 0,
        "parts": 1,
        "body": b"",
    }
    unseal(encode([1, "", b"", encode(list(fields.values()))]))
    with pytest.raises(CodecError):
        unseal(encode([1, "", b"", encode(list((fields | change).values()))]))


@pytest.mark.ci
def test_hostile_bytes_are_codec_errors_alone(draw):
    whole = broadcast(KEY, body=b"x" * 50)
    for _ in range(20_000):
        data = bytearray(whole)
        for _ in range(draw.randrange(1, 6)):
            data[draw.randrange(len(data))] = draw.randrange(256)
        try:
            unseal(bytes(data[: draw.randrange(len(data) + 1)]) + draw.randbytes(draw.randrange(4)))
        except CodecError:
            continue


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xdd\xff\xff\xff\xff",
        b"\x91" * 5_000,
        encode([2, "", b"", b""]),
        encode([1]),
        encode([1, "", b"", b"\xdd\xff\xff\xff\xff"]),
        encode({"a": 1}),
    ],
)
def test_foreign_broadcast_is_refused(data):
    with pytest.raises(CodecError):
        unseal(data)


def test_keys_are_checked_and_never_shown():
    for texts in (("short",), (KEY, OLD, OTHER), ("\n" * 40,)):
        with pytest.raises(InvalidArgument) as caught:
            ClusterKeys(texts)
        assert not any(text in str(caught.value) for text in texts)
    keys = ClusterKeys.of(f"{KEY}, {OLD}")
    assert repr(keys) == "<2 cluster key(s)>"
    assert KEY not in f"{keys!r} {keys} {broadcast(KEY)!r}"
    assert not ClusterKeys.of("")
