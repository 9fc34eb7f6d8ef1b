"""The rules of a serial key's inbox (I3 to I7 of docs/internals/durable.md). It imports nothing of callboard.

A reader takes `count` messages, and then acts on the last: it completes, continues as new, or fails once.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(eq=False)
class Reader:
    count: int
    state: str = "live"
    taken: list | None = None
    has_failed: bool = False
    is_delayed: bool = False


class InboxModel:
    def __init__(self):
        self.messages, self.ids, self.readers, self.effects = [], {}, [], []
        self.reader, self.count, self.oldest = None, 0, None

    def post(self, value, count, post_id):
        """Return the index of the reader whose id the sender gets, or None if that one is no longer stored."""
        if post_id in self.ids:  # I3
            first = self.ids[post_id]
            return None if self.readers[first].state == "gone" else first
        self.messages.append(value)
        self.count = count  # I5
        if self.reader is None:  # I4
            self.start()
        index = self.readers.index(self.reader)
        if post_id is not None:
            self.ids[post_id] = index
        return index

    def start(self, *, is_delayed=False):
        self.reader, self.oldest = Reader(self.count, is_delayed=is_delayed), self.messages[:1]
        self.readers.append(self.reader)

    def end(self, state, *, continues=False):
        self.reader.state, self.reader = state, None
        if self.messages or continues:  # I5, I6
            self.start(is_delayed=not continues and self.messages[:1] == self.oldest)

    def work(self):
        while (reader := self.reader) and not reader.is_delayed:
            if reader.taken is None:
                if len(self.messages) < reader.count:
                    return
                reader.taken, self.messages = self.messages[: reader.count], self.messages[reader.count :]
            order = reader.taken[-1]
            if "fail" in order and not reader.has_failed:
                reader.has_failed = True
                self.end("failed")
            else:
                self.effects.append(reader.taken)
                self.end("completed", continues="continue" in order)

    def wait(self):
        if self.reader:
            self.reader.is_delayed = False

    def cancel(self):
        if self.reader:
            self.end("cancelled")

    def forget(self):  # I7
        self.messages = []

    def purge(self):  # I7
        self.forget()
        if self.reader:
            self.end("gone")

    def retry(self):
        """Retry a failed reader if the key is free, and return its index."""
        failed = [index for index, reader in enumerate(self.readers) if reader.state == "failed"]
        if self.reader or not failed:
            return None
        self.reader = self.readers[failed[0]]
        self.reader.state, self.count = "live", self.reader.count
        return failed[0]
