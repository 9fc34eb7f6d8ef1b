"""Jobs for the tests of the HTTP API."""

import socket
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Literal

import msgspec
import pydantic

import callboard


class Size(Enum):
    SMALL = "s"
    LARGE = "l"


@dataclass
class Item:
    count: Annotated[int, msgspec.Meta(gt=0)]
    size: Size = Size.SMALL


@dataclass
class Problem:  # the name of one of the API's own schemas
    text: str


class Address(pydantic.BaseModel):
    zip: int


class Person(pydantic.BaseModel):
    homes: list[Address]


@callboard.job(name="http.add")
def add(a: int, b: int = 1) -> int:
    """Add two numbers."""
    return a + b


@callboard.job(name="http.typed")
def typed(
    items: list[Item],
    who: Person | None = None,
    either: Item | Problem | None = None,
    data: bytes = b"",
    at: datetime | None = None,
    price: Decimal = Decimal(0),
    path: Path = Path(),
    anything=None,
) -> list:
    return [repr(one) for one in (items, who, either, data, at and at.isoformat(), price, path.name, anything)]


@callboard.job(name="http.person")
def person(who: Person) -> Person:
    return who


@dataclass
class Price:
    cents: pydantic.PositiveInt


@callboard.job(name="http.pay", serial="pay:{shop}", tenant="{shop}")
def pay(cents: pydantic.PositiveInt, to: Literal["me"] | Person = "me", price: Price | None = None, shop: str = "a"):
    return [cents, str(to), price and price.cents, shop]


@callboard.job(name="http.ask", tenant="{shop}", tags=["shop:{shop}"])
def ask(shop: str = "acme", event: str = "approved"):
    job = callboard.current_job()
    job.step("hello", job.emit, f"hello\n{shop}")
    job.step("draft", bytes, 2)
    answer = job.receive(event)
    job.step("bye", job.emit, "bye")
    return answer


@callboard.job(name="http.fail", max_attempts=2, retry_after=0)
def fail(how: Literal["loudly", "quietly"] = "loudly"):
    callboard.current_job().emit("half")
    raise ValueError(f"private words, {how}")


@callboard.job(name="http.single", tenant="{shop}", unique="single", result_ttl=0)
def single(shop: str):
    return shop


@callboard.job(name="http.calm", tenant="{shop}", unique=callboard.Unique("calm:{shop}", debounce=600))
def calm(shop: str):
    return shop


@callboard.job(name="http.socket")
def needs_socket(peer: socket.socket):
    return peer.fileno()


class Resize(callboard.Job):
    job_name = "http.resize"
    job_version = "2"
    width: int

    def __post_init__(self):
        if self.width % 2:
            raise ValueError("the width must be even")

    def handle(self):
        return self.width
