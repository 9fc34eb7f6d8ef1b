"""The code of the guide to models, with its real libraries on a node."""

import subprocess
import sys

import nativekit
import pytest
from clikit import Place
from manualkit import read

PROGRAM = """
import pathlib, batching, callboard, pandas, uploads, vectors

queue = callboard.connect()
ids = [queue.push(batching.score.bind("x" * size), queue="model") for size in range(10)]
pathlib.Path("upload").write_text("words")
upload = queue.push(uploads.review.bind("upload"))
app = "embedding", "vectors", "uploads", "batching"
config = callboard.WorkerConfig(concurrency=1, app=app, pools={"model": 32}, executors={"model": "thread"})
with callboard.Worker(queue, config):
    means = queue.result(vectors.column_means.push(pandas.DataFrame({"a": [1, 3], "b": [2, 6]})), timeout=400)
    assert means.tolist() == [2, 4]
    bad, *good = queue.results(ids, timeout=100, return_exceptions=True)
    assert "division by zero" in str(bad) and good == [1 / size for size in range(1, 10)], (bad, good)
    queue.send(upload, "approved")  # it sleeps, since the only slot has run later jobs
    assert queue.result(upload, timeout=100) == (5, "words")
"""


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_guide_s_code_works(tmp_path):
    for name, text in read("integrations/models.md").files.items():
        (tmp_path / name).write_text(text)
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=700,
        env=Place(tmp_path).env | nativekit.variables() | {"CALLBOARD_STORE": "sqlite:///callboard.db"},
        check=False,
    )
    assert done.returncode == 0, done.stderr[-3000:]
