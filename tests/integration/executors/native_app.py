"""Work with real native libraries. As a script it prints a function's result; as an app it runs that in jobs.

Each function keeps its client for later calls. With `hangs`, it stays within its library until it is stopped.
"""
# ruff: noqa: PLC0415 - a case loads only its own library

import functools
import hashlib
import json
import os
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import callboard


def repeat(work, hangs):
    while hangs:
        work()
    return work()


def with_numpy(hangs):
    import numpy as np

    matrix = np.random.default_rng(7).random((200, 200))
    return repeat(lambda: np.linalg.svd(matrix).S[:5].round(6).tolist(), hangs)


def with_pandas(hangs):
    import pandas as pd

    def total():
        pd.DataFrame({"shop": list("abc") * 1000, "price": range(3000)}).to_parquet("sales.parquet")
        return pd.read_parquet("sales.parquet").groupby("shop")["price"].sum().to_dict()

    return repeat(total, hangs)


def with_duckdb(hangs):
    import duckdb

    duckdb.execute("SET threads = 1; SET enable_progress_bar = false")
    return duckdb.execute("SELECT sum(range % 7) FROM range(?)", [10**15 if hangs else 1000]).fetchone()[0]


@functools.cache
def model():
    import onnxruntime
    from huggingface_hub import hf_hub_download

    return onnxruntime.InferenceSession(hf_hub_download("Xenova/all-MiniLM-L6-v2", "onnx/model.onnx"))


def with_onnxruntime(hangs):
    import numpy as np

    ids = np.array([[101, 7592, 2088, 102]])
    inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
    return repeat(lambda: model().run(None, inputs)[0].mean(axis=1)[0, :8].round(4).tolist(), hangs)


@functools.cache
def service():
    import grpc

    def shout(request, context):
        if request == b"hang":
            context.add_callback((ended := threading.Event()).set)
            ended.wait()
        return request.upper()

    handler = grpc.method_handlers_generic_handler("Text", {"Shout": grpc.unary_unary_rpc_method_handler(shout)})
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    return server, grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])


def with_grpc(hangs):
    return service()[1].unary_unary("/Text/Shout")(b"hang" if hangs else b"hello").decode()


def with_ffmpeg(hangs):
    source = "-re -f lavfi -i sine=f=880:d=600" if hangs else "-f lavfi -i sine=d=1"
    process = subprocess.Popen(f"ffmpeg -nostdin -v error -y {source} -flush_packets 1 out.wav".split())
    if hangs:
        Path("program.pid").write_text(str(process.pid))
    process.communicate()
    return hashlib.sha256(Path("out.wav").read_bytes()).hexdigest()


@functools.cache
def browser():
    from playwright.sync_api import sync_playwright

    return (
        sync_playwright()
        .start()
        .chromium.launch(
            executable_path=shutil.which("chromium"),
            args=["--host-resolver-rules=MAP * ~NOTFOUND", "--no-proxy-server"],
        )
    )


@functools.cache
def page():
    return browser().new_page()


def with_playwright(hangs):
    page().set_content("<p></p><script>document.querySelector('p').textContent = 6 * 7</script>")
    return page().inner_text("h1" if hangs else "p", timeout=0)


def work(*, hangs=False):
    return globals()[f"with_{os.environ['LIBRARY']}"](hangs)


@callboard.on_child_start
def warm_up():
    """So that a timeout strikes within the library's work, and not within its import."""
    work()


@callboard.job(max_attempts=1)
def plain(*, hangs: bool = False):
    return work(hangs=hangs)


@callboard.step(timeout=3, retry_after=0, max_attempts=10)
def hangs_once():
    is_first = not Path("hung").exists()
    Path("hung").touch()
    return work(hangs=is_first)


@callboard.job(max_attempts=1, strict=True)
def durable():
    return callboard.current_job().step("work", hangs_once)


if __name__ == "__main__":
    Path("script.json").write_text(json.dumps(work()))
    if browser.cache_info().currsize:
        browser().close()
