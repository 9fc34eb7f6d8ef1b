"""A chat with an agent that survives kill -9: a web server, and a node that is restarted when it is killed."""

import argparse
import asyncio
import os
import secrets
import signal
import socket
import sys
import tempfile
from contextlib import chdir, suppress
from pathlib import Path

import uvicorn
from scripted import CALLS, note
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

import callboard
import callboard.web

HERE = Path(__file__).resolve().parent


class Node:
    """Keeps one node running, as systemd or Kubernetes would."""

    process: asyncio.subprocess.Process | None = None

    async def keep_running(self) -> None:
        """Restart the node after each kill -9. Return if it ends in another way."""
        while True:
            self.process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "callboard",
                "node",
                "--app",
                "jobs",
                "--executor",
                "asyncio",
                "--queue",
                "default:20",
                "--log-level",
                "warning",
                "--stop-grace",
                "1",
            )
            if await self.process.wait() != -signal.SIGKILL:
                return
            note("kill -9")

    def send(self, number: int) -> None:
        """Send a signal to the node, if one runs."""
        if self.process is not None and self.process.returncode is None:
            self.process.send_signal(number)


def application(node: Node) -> Starlette:
    """Return the page, its three routes, and callboard's HTTP API."""
    from jobs import answer  # noqa: PLC0415 - it reads CHAT_MODEL

    queue = callboard.connect()

    def check_caller(request: Request) -> None:  # a real application checks its login here
        if request.headers.get("origin") != f"http://{request.url.netloc}":
            raise HTTPException(403, "only the chat's own page may do this")

    async def say(request: Request) -> JSONResponse:
        check_caller(request)
        text = (await request.body()).decode(errors="replace")
        job_id = await queue.apush(answer.bind(str(request.path_params["chat"]), text))
        return JSONResponse(queue.link(job_id, send="approve *", expires=86_400))

    async def kill(request: Request) -> JSONResponse:
        check_caller(request)
        node.send(signal.SIGKILL)
        return JSONResponse(None)

    def status(_request: Request) -> JSONResponse:
        return JSONResponse({"pid": node.process and node.process.pid, "calls": CALLS.read_text().splitlines()})

    return Starlette(
        routes=[
            Route("/chats/{chat:uuid}", say, methods=["POST"]),
            Route("/kill", kill, methods=["POST"]),
            Route("/status", status),
            Mount("/api", callboard.web.api(jobs=[])),
            Mount("/", StaticFiles(directory=HERE / "static", html=True)),
        ],
        middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=["127.0.0.1", "localhost"])],
    )


async def serve(listener: socket.socket, url: str) -> None:
    """Serve until Ctrl-C, or until the node has ended."""
    node = Node()
    server = uvicorn.Server(uvicorn.Config(application(node), log_level="warning", timeout_graceful_shutdown=1))
    keeper = asyncio.create_task(node.keep_running())
    keeper.add_done_callback(lambda _: setattr(server, "should_exit", True))
    print(f"The chat is at {url}\nIts jobs: callboard web --store {os.environ['CALLBOARD_STORE']}", flush=True)
    try:
        await server.serve([listener])
    finally:
        node.send(signal.SIGTERM)
        with suppress(asyncio.CancelledError):  # that of Ctrl-C
            await asyncio.shield(keeper)
        await keeper


def main() -> None:
    """Start everything in a temporary folder."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=0, help="default: a free one")
    parser.add_argument("--model", default="", help="a real one, such as openai:gpt-6.2-sol; default: a script")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    with (
        socket.create_server(("127.0.0.1", options.port)) as listener,
        tempfile.TemporaryDirectory() as folder,
        chdir(folder),
        suppress(KeyboardInterrupt),
    ):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        os.environ.update(
            CALLBOARD_STORE=f"sqlite:///{folder}/chat.db",
            CALLBOARD_API_KEY=secrets.token_hex(32),
            CALLBOARD_API_URL=f"{url}/api",
            CHAT_MODEL=options.model,
            PYTHONPATH=os.pathsep.join(sys.path),
            PYDANTIC_AI_NO_BANNER="1",
            PYDANTIC_AI_NO_VERSION_CHECK="1",
        )
        CALLS.touch()
        asyncio.run(serve(listener, url))


if __name__ == "__main__":
    main()
