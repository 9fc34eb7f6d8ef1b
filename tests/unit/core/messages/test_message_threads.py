"""The first messages of a kind, read by several threads at once, as in each process that starts."""

import subprocess
import sys

import pytest
from kit import in_child

from callboard.core.messages import AskStatus, base, decode_message, encode_message

PROGRAM = """
import sys, threading
from callboard.core.messages import Message, decode_message, encode_message, message

sys.setswitchinterval(1e-6)  # so that threads take turns amid the making of a type, which happens by chance otherwise
KIND = '''
class Part{n}(Message, frozen=True):
    number: "int"
    text: "str"

@message(10_000 + {n})
class Whole{n}(Message, frozen=True):
    first: "Part{n}"
    second: "Part{n}"
'''
for n in range(200):
    exec(KIND.format(n=n))
    whole, part = globals()[f"Whole{n}"], globals()[f"Part{n}"](1, "a")
    data, together = encode_message(whole(part, part)), threading.Barrier(4)
    threads = [threading.Thread(target=lambda: (together.wait(), decode_message(data))) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
print("all read")
"""


@pytest.mark.ci
def test_threads_that_read_the_first_message_of_a_kind_at_once():
    done = subprocess.run(
        [sys.executable, "-X", "faulthandler", "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "all read\n", "")


def test_a_child_reads_messages_though_its_parent_forked_while_a_thread_made_ready_for_one(monkeypatch):
    monkeypatch.delitem(base._decoders, AskStatus, raising=False)
    with base._making:
        in_child(lambda: decode_message(encode_message(AskStatus())))
