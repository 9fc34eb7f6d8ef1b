"""Progress bars become lines."""

from callboard.core.text.terminal import REDRAW_S, Redraws, plain_line


def test_unfinished_bar_is_reported_at_intervals():
    redraws = Redraws()
    assert redraws.split(b"\r1%\r2%", 0) == [b"2%"]
    assert redraws.split(b"2%\r3%", REDRAW_S) == [b"3%", b"3%"]
    assert redraws.split(b"3%\r4%\r", REDRAW_S + 1) == [b"4%\r"]


def test_windows_line_ends_erase_nothing():
    assert [*map(plain_line, Redraws().split(b"one\r\ntwo\r\r\nthree\r", 0))] == ["one", "two", "three"]
