"""Agents of both libraries, which log each call outside the store. A call hangs while a file of its name exists."""

import os
import sys
import time
from functools import partial
from pathlib import Path

import callboard

SCRIPT = [("look_up", {"order": 1}), ("look_up", {"order": 2})], [("refund", {"order": 1})], "All done: {results}"

if "FAULT_NODE" in os.environ:
    FOLDER = Path(os.environ["FAULT_FOLDER"])
    sys.path += (FOLDER / "import-path").read_text().splitlines()
    import scripted_openai
    import scripted_pydantic


def did(chat, call):
    with (FOLDER / f"calls-{chat}").open("a") as log:
        log.write(f"{call}\n")
    while (FOLDER / call).exists():
        time.sleep(0.05)
    return call


@callboard.job(name="agents.chat", timeout=600, retry_after=0.2)
async def talk(chat):
    def look_up(order: int):
        return did(chat, f"look_up {order}")

    def refund(order: int):
        return did(chat, f"refund {order}")

    library = scripted_openai if chat % 2 else scripted_pydantic
    return await library.Scripted(partial(did, chat), *SCRIPT, tools=[look_up], guarded=[refund]).run()
