"""A program that sends numpy's and pandas's values through a node, and checks what comes back."""

import io
from dataclasses import dataclass

import numpy as np
import pandas as pd
import pytest
from numpy.typing import NDArray

import callboard

callboard.register_type(
    np.ndarray,
    encode=lambda array: [array.dtype.str, array.shape, array.tobytes()],
    decode=lambda data: np.frombuffer(data[2], data[0]).reshape(data[1]),
)
callboard.register_type(
    pd.DataFrame, encode=pd.DataFrame.to_parquet, decode=lambda data: pd.read_parquet(io.BytesIO(data))
)


@dataclass
class Match:
    """Has an array, a frame and a scalar."""

    vector: np.ndarray
    rows: pd.DataFrame
    score: float


def scale(vector: NDArray[np.float32], factor: int) -> NDArray[np.float32]:
    return vector * factor


@callboard.job(strict=True, max_attempts=1, record_arguments=True)
def match(vector: NDArray[np.float32], rows: pd.DataFrame | None, factor: int) -> Match:
    job = callboard.current_job()
    scaled = job.step("scale", scale, vector, factor)
    best = job.step("best", scaled.argmax)
    job.progress(np.float32(0.5))
    job.publish("best", {"at": np.int32(best)})
    job.sleep("replay", 1)
    return Match(scaled, rows, scaled[best])


class Total(callboard.Job):
    """A class, whose fields are arguments."""

    vector: np.ndarray
    max_attempts = 1

    def handle(self):
        return [self.vector.sum(), self.vector.any(), np.uint64(2**64 - 1)]


if __name__ == "__main__":
    queue, frame = callboard.connect(), pd.DataFrame({"shop": ["a", None], "price": [1.5, 2]})
    large = np.arange(100_000, dtype="float32")
    with callboard.Worker(queue, callboard.WorkerConfig(concurrency=1)):
        found = queue.result(job_id := queue.push(match.bind(large, frame, np.int64(2))), timeout=200)
        total = queue.result(queue.push(Total(large[:3])), timeout=200)
    np.testing.assert_array_equal(found.vector, large * 2, strict=True)
    pd.testing.assert_frame_equal(found.rows, frame)
    assert repr([found.score, *total]) == repr([199_998.0, 3.0, True, 2**64 - 1])
    assert queue.query(job_id, "best") == {"at": 99_999}
    for factor in (np.float32(2), np.timedelta64(2, "ns")):
        with pytest.raises(callboard.InvalidArgument, match="must be int"):
            queue.push(match.bind(large, None, factor))
    with pytest.raises(callboard.Unserialisable, match="MaskedArray"):  # it would lose its mask
        queue.push(Total(np.ma.array([1], mask=[True])))
