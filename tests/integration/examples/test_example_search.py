"""examples/search, with the real model, across kill -9."""

import os

import nativekit
import pytest
from examplekit import EXAMPLES, running
from kit import eventually

import callboard


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_killed_run_goes_on_after_its_last_batch_and_finds_by_meaning(tmp_path, monkeypatch):
    monkeypatch.setattr("examplekit.RUN_S", 400)
    (folder := tmp_path / "documents").mkdir()
    (folder / "accounts.md").write_text(" ".join(f"Invoice {number} was paid by transfer." for number in range(2500)))
    (folder / "broken.pdf").write_text("no PDF")
    (folder / "pets.TXT").write_text("Kittens need meat three times a day.", encoding="utf-16")
    command = (
        EXAMPLES / "search/run.py",
        f"--folder={folder}",
        f"--work={tmp_path}",
        "--slots=1",
        "--ask=How do I feed my cat?",
    )
    env = os.environ | nativekit.variables("search")

    with callboard.connect(f"sqlite:///{tmp_path}/jobs.db") as queue:
        with running(*command, env=env):
            (job_id,) = eventually(
                lambda: [job.id for job in queue.jobs() if "embed 16" in queue.steps(job.id)], 400, "two batches"
            )
        before = queue.steps(job_id)
        assert queue.job(job_id).state == "running"
        with running(*command, env=env) as second:
            output = second.wait(1)
        assert (queue.job(job_id).state, len(list(queue.jobs()))) == ("completed", 3)
        assert queue.steps(job_id)["embed 16"] == before["embed 16"]  # with the time at which it ran
    assert "broken.pdf failed: " in output
    assert output.partition("my cat?")[2].split()[1:3] == ["pets.TXT", "Kittens"]

    (folder / "broken.pdf").unlink()
    with running(*command, env=env) as third:
        assert "2 different documents, 0 to index" in third.wait()
