"""Real native libraries that are in use at the app's import work in its jobs: no fork hangs."""

from __future__ import annotations

import os
import subprocess
import sys

import nativekit
import pytest
from clikit import Place
from executor_kit import running

from callboard.backends.executors.options import THREAD_VARIABLES
from callboard.core.execution.runs import EndKind

pytestmark = [pytest.mark.slow, pytest.mark.templates]

USES = {
    "numpy": """
import numpy
def use(): return (numpy.ones((500, 500)) @ numpy.ones((500, 500))).sum()
""",
    "pandas": """
import pandas, pyarrow
def use(): return pandas.DataFrame({"a": ["x", "y"] * 500, "b": range(1000)}).groupby("a").sum().to_dict()
""",
    "pyarrow": """
import io, pyarrow.csv
def use(): return pyarrow.csv.read_csv(io.BytesIO(b"a\\n" + b"1\\n" * 1000)).num_rows
""",
    "polars": """
import polars
def use(): return polars.DataFrame({"a": [1, 2] * 50_000}).group_by("a").len().sort("a").rows()
""",
    "onnxruntime": """
import numpy, onnxruntime, onnxruntime.datasets
options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 2
session = onnxruntime.InferenceSession(onnxruntime.datasets.get_example("sigmoid.onnx"), options)
def use(): return session.run(None, {"x": numpy.ones((3, 4, 5), "float32")})[0].sum()
""",
    "torch": """
import torch
layer = torch.nn.Linear(512, 512)
def use(): return layer(torch.ones(512, 512)).shape
""",
    "grpc": """
import os, grpc
channel = grpc.insecure_channel(os.environ["ECHO"], [("grpc.enable_http_proxy", 0)])
def use(): return channel.unary_unary("/echo/call")(b"hello")
""",
}
JOB = """
import callboard
AT_IMPORT = use()
@callboard.job
def again(): assert use() == AT_IMPORT
"""
ECHO = """
import sys, grpc
from concurrent.futures import ThreadPoolExecutor
calls = {"call": grpc.unary_unary_rpc_method_handler(lambda data, _: data)}
server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("echo", calls)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(f"127.0.0.1:{port}", flush=True)
sys.stdin.read()
"""


def start_method_of(folder, library, **variables):
    """Use a library at import, then in a worker process and in its replacement. Return how those were started."""
    (folder / "app.py").write_text(USES[library] + JOB)
    variables = nativekit.variables() | dict.fromkeys(THREAD_VARIABLES, "2") | variables
    with running("process", 1, app=(str(folder / "app.py"),), variables=variables, recycle_jobs=1) as rig:
        for started in (1, 2):
            rig.recorder.wait(lambda recorder, n=started: len(recorder.of("child.started")) >= n, "a process", 200)
            end = rig.end(rig.start("again", timeout_s=60), 200)
            assert end.kind == EndKind.COMPLETED, end.error
        return rig.recorder.of("template.started")[0].fields["start_method"]


@pytest.mark.parametrize(
    ("library", "method"),
    [
        ("numpy", "fork"),
        ("pandas", "fork"),
        ("pyarrow", "spawn"),
        ("polars", "spawn"),
        ("onnxruntime", "spawn"),
    ],
)
def test_a_library_in_use_is_forked_only_if_it_survives_that(tmp_path, library, method):
    assert start_method_of(tmp_path, library) == method


if TORCH := os.environ.get("CALLBOARD_TEST_TORCH"):  # a folder from `pip install --target`: PyPI's build has gigabytes

    @pytest.mark.parametrize(("threads", "method"), [("1", "fork"), ("2", "spawn")])
    def test_torch_in_use_is_forked_only_with_one_thread(tmp_path, threads, method):
        variables = dict.fromkeys(THREAD_VARIABLES, threads)
        assert start_method_of(tmp_path, "torch", PYTHONPATH=TORCH, **variables) == method


def test_a_grpc_channel_in_use_is_not_forked(tmp_path):
    with subprocess.Popen(
        [sys.executable, "-c", ECHO],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | nativekit.variables(),
    ) as server:
        assert start_method_of(tmp_path, "grpc", ECHO=server.stdout.readline().strip()) == "spawn"


@pytest.mark.parametrize(
    ("flags", "variables", "threads"),
    [
        ((), {}, 1),
        ((), {"OMP_NUM_THREADS": "2"}, 2),
        (("--threads-per-slot", "2"), {"OPENBLAS_NUM_THREADS": "1"}, 2),
    ],
)
def test_numpy_has_the_threads_per_slot(tmp_path, flags, variables, threads):
    place = Place(tmp_path)
    place.env = {name: value for name, value in place.env.items() if name not in THREAD_VARIABLES}
    (tmp_path / "app.py").write_text(
        "import callboard, numpy, threadpoolctl\n@callboard.on_child_start\n"
        "def show(): print(threadpoolctl.threadpool_info()[0]['num_threads'])\n"
    )
    with place.node(*flags, app="app", program=nativekit.PROGRAM, **nativekit.variables(), **variables) as node:
        assert int(node.wait_event("job.output")["line"]) == min(threads, len(os.sched_getaffinity(0)))
