"""The peak memory that the HTTP API needs to refuse a push, for the most expensive shapes of JSON. Linux only.

    python benchmarks/api_memory.py [SHAPE...]

Each body is the largest that passes the limits, so it is decoded. Valid ones are refused as late as can be: for their
key, after the job was encoded. Each is sent to a fresh process.
"""

import asyncio
import multiprocessing
import os
import re
import secrets
import sys
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import httpx
import pydantic

import callboard
import callboard.web
from callboard import testing
from callboard.api.arguments import Argument
from callboard.api.json_input import DECODED_MAX_BYTES, decoded_bytes
from callboard.api.limits import BODY_MAX_BYTES
from callboard.config.api_tokens import make_token


@dataclass
class Point:
    """The smallest dataclass."""

    a: int = 0


def model(**fields: Any) -> Any:
    """Return a pydantic model with these fields."""
    return pydantic.create_model("Model", **fields)


def rows(item: Any) -> Any:
    """Return a model around a list."""
    return pydantic.RootModel[list[item]]


ROW = model(**dict.fromkeys("abcdefgh", (int, ...)))


class OwnInit(pydantic.BaseModel):
    """A model that pydantic validates through its `__init__`."""

    def __init__(self, **fields: Any) -> None:
        """Take any members as rows."""
        super().__init__(rows=list(fields.values()))

    rows: list[ROW]  # type: ignore[valid-type]


class OwnParser(pydantic.RootModel[list[ROW]]):  # type: ignore[valid-type]
    """A model that overrides the parsing."""

    @classmethod
    def model_validate_json(cls, *args: Any, **kwargs: Any) -> Any:
        """Parse as usual."""
        return super().model_validate_json(*args, **kwargs)


SHAPES: dict[str, tuple[Any, str]] = {  # the argument's type, and an item; one with a number is a member of an object
    "invalid rows": (rows(ROW), '{"SKU":"a"}'),
    "invalid numbers": (rows(ROW), "1"),
    "invalid members": (pydantic.RootModel[dict[str, ROW]], '"%05x":{}'),
    "own __init__": (OwnInit, '"%05x":{}'),
    "own parser": (OwnParser, "{}"),
    "forbidden members": (model(__config__={"extra": "forbid"}), '"%05x":1'),
    "unknown members": (Point, '"%05x":1'),
    "rows": (rows(ROW), "{" + ",".join(f'"{name}":1' for name in "abcdefgh") + "}"),
    "small models": (rows(model(a=(int, ...))) | None, '{"a":1}'),
    "defaults": (rows(model(**{f"field{number}": (int, 0) for number in range(50)})), "{}"),
    "root models": (rows(pydantic.RootModel[int]), "1"),
    "lists in a model": (rows(list[int]) | None, "[1]"),
    "texts in a model": (rows(str) | None, '"ab"'),
    "dataclasses": (list[Point], "{}"),
    "decimals": (list[Decimal], "1"),
    "paths": (list[Path], '"a"'),
    "sets": (list[set[int]], "[1]"),
    "whole floats": (list[int], "1.0"),
    "nested lists": (Any, "[" * 20 + "]" * 20),
    "nested objects": (Any, '{"":' * 20 + "1" + "}" * 20),
    "members": (Any, '"%05x":"ab"'),
    "texts": (Any, '"a,"'),
}


def largest_body(annotation: Any, item: str) -> bytes:
    """Return a push with as many items as the limits allow."""
    is_member = "%" in item
    one = f"{item % 0 if is_member else item},".encode()
    weights = Argument([annotation]).weights
    count = min(BODY_MAX_BYTES // len(one), DECODED_MAX_BYTES // decoded_bytes(one, weights)) - 50
    value = "{" + ",".join(item % at for at in range(count)) + "}" if is_member else f"[{','.join([item] * count)}]"
    return b'{"job":"load","args":{"shop":"a","key":"b-c","value":%s}}' % value.encode()


def peak_mib() -> int:
    """Return this process's peak resident memory."""
    return int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0]) >> 10


async def measure(shape: str) -> None:
    """Print the growth of the peak memory while the API refuses this shape."""

    def load(shop: str, key: str, value: Any) -> None: ...

    load.__annotations__["value"], body = SHAPES[shape][0], largest_body(*SHAPES[shape])
    callboard.job(name="load", tenant="{shop}", serial="{shop}-{key}")(load)
    headers = {"Authorization": f"Bearer {make_token('shop', push=['load'], tenant='a')}"}
    with testing.as_default(testing.memory_queue(cron=False)):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(callboard.web.api()), headers=headers) as http:
            await http.post("http://api/v1/jobs", json={"job": "load"})
            Path("/proc/self/clear_refs").write_text("5")  # noqa: ASYNC240 - resets the peak, and does not block
            before_mib = peak_mib()
            status = (await http.post("http://api/v1/jobs", content=body)).status_code
    print(f"{shape:<20}{len(body):>10,} bytes  {status}{peak_mib() - before_mib:>5} MiB")


if __name__ == "__main__":
    os.environ["CALLBOARD_API_KEY"] = secrets.token_hex(32)
    for name in sys.argv[1:] or SHAPES:
        process = multiprocessing.get_context("fork").Process(target=lambda one: asyncio.run(measure(one)), args=[name])
        process.start()
        process.join()
        if process.exitcode:
            sys.exit(process.exitcode)
