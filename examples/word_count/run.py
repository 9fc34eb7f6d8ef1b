"""Count the words of all text files below a folder: a job for each file."""

from __future__ import annotations

import hashlib
import os
import sys
from pathlib import Path

from jobs import count_words

import callboard


def job_id(path: Path) -> str:
    """The same until the file changes: then what was counted before is known already."""
    return hashlib.sha256(os.fsencode(path) + str(path.stat().st_mtime_ns).encode()).hexdigest()


def main(folder: Path) -> None:
    """Push the jobs, wait for all of them, and add up."""
    paths = sorted(folder.resolve().rglob("*.txt"))
    queue = callboard.connect()
    ids = queue.push_many(map(count_words.bind, paths), ids=map(job_id, paths))
    print("Waiting for the node in this folder: callboard node --app jobs")
    results = queue.results(ids, return_exceptions=True)
    counts = [result for result in results if isinstance(result, int)]
    print(f"{sum(counts):,} words in {len(counts):,} files")
    for path, result in zip(paths, results, strict=True):
        if isinstance(result, Exception):
            print(f"{path.name!a}: {result}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
