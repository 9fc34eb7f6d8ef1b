"""The app's lines on the node's own output."""

from __future__ import annotations

import threading

from callboard.runtime import passthrough


def test_a_full_buffer_holds_the_writer_up_and_loses_nothing(capfd, monkeypatch):
    monkeypatch.setattr(passthrough, "BUFFER_MAX_BYTES", 0)
    monkeypatch.setattr(passthrough, "STALL_S", 60)
    lost = []
    output = passthrough.Passthrough(lost.append)
    for stream, line in (("stdout", b"a"), ("stderr", b"b"), ("stdout", b"c")):
        output.write(stream, line)
    output.close()
    assert (*capfd.readouterr(), lost) == ("a\nc\n", "b\n", [])


def test_a_stalled_reader_loses_lines_which_are_counted(monkeypatch):
    resumed, lost = threading.Event(), []
    monkeypatch.setattr(passthrough, "BUFFER_MAX_BYTES", 0)
    monkeypatch.setattr(passthrough, "STALL_S", 0.01)
    monkeypatch.setattr(passthrough, "_write_line", lambda *_: resumed.wait())
    output = passthrough.Passthrough(lost.append)
    for _ in range(3):
        output.write("stdout", b"a")
    output.close()
    resumed.set()
    assert lost == [3]
