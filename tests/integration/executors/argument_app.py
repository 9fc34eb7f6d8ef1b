"""Jobs with arguments of all kinds, below decorators of all kinds. What each got, it returns as text."""

from __future__ import annotations

# ruff: noqa: TC003 - annotations are read when a job is pushed, and when it runs
import functools
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID, uuid4

from pydantic import BaseModel, SecretStr

from callboard import Job, job

if TYPE_CHECKING:
    from fractions import Fraction


class Colour(Enum):
    RED = "r"
    ODD = (1, 2)


class Size(IntEnum):
    SMALL = 1


class Point(NamedTuple):
    x: int
    y: float


@dataclass
class Order:
    price: Decimal
    items: dict[int, str] = field(default_factory=dict)
    shipped: datetime | None = None


class Account(BaseModel):
    password: SecretStr


@dataclass(eq=False)
class Unequal:
    ratios: list[float]


@job
def typed(  # noqa: PLR0913
    *,
    decimal: Decimal | None = None,
    uuid: UUID | None = None,
    day: date | None = None,
    clock: time | None = None,
    span: timedelta | None = None,
    when: datetime | None = None,
    colour: Colour = Colour.RED,
    size: Size | None = None,
    path: Path | None = None,
    order: Order | None = None,
    orders: list[Order] | None = None,
    point: Point | None = None,
    pair: tuple[int, str] | None = None,
    names: set[str] | None = None,
    either: str | Path | None = None,
    numbered: dict[int, str] | None = None,
    unequal: Unequal | None = None,
):
    return repr([one for one in locals().values() if one is not None])


@job
def star(first: Decimal, *rest: Decimal, **more: Path):
    return repr((first, rest, more))


@job
def plain(
    n: int,
    ratio: float = 1.0,
    name: str = "x",
    *,
    delete: bool = False,
    limit: int | None = None,
    tags: list[str] | None = None,
):
    return repr((n, ratio, name, delete, limit, tags))


@job
def sign_in(account: Account):
    return account.password.get_secret_value()


@job
def hidden(part: Fraction, anything: Any = None, bare=None):
    return repr((part, anything, bare))


@job
def report(day):
    return f"{day:%Y-%m-%d %H:%M %Z}"


@job
async def async_report(days: list[datetime]):
    return [f"{day:%Y-%m-%d %H:%M %Z}" for day in days]


@job
def same_day(day):
    return day


class Fetch(Job):
    path: str
    id: str | None = None
    size: int = 0
    parts: list[str] = field(default_factory=list)
    day: date | str = ""
    shown: str = field(init=False)

    def __post_init__(self):
        self.path = "/base" + self.path
        self.id = self.id or uuid4().hex
        self.parts.append("end")
        self.shown = f"{self.id}:{self.path}"

    def handle(self):
        return [self.path, self.id, self.size, self.parts, self.shown]


class Parsed(Job):
    """Makes another type of what it is given, which can be done once."""

    day: str

    def __post_init__(self):
        self.day = date.fromisoformat(self.day)

    def handle(self):
        return repr(self.day)


class OwnInit(Job):
    path: str

    def __init__(self, path):
        self.path = "/base" + path

    def handle(self):
        return self.path


def supplies(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, session="a session", **kwargs)

    return wrapper


def supplies_first(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function("a session", *args, **kwargs)

    return wrapper


def takes_one(function):
    @functools.wraps(function)
    def wrapper(tenant, *args, **kwargs):
        return [tenant, *function(*args, **kwargs)]

    return wrapper


def by_place(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


def by_name(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return [kwargs["order"], *function(*args, **kwargs)]

    return wrapper


def explicit(function):
    @functools.wraps(function)
    def wrapper(item):
        return function(item, "a session")

    return wrapper


def take(order, session="none"):
    return [order, session]


def take_second(session, order):
    return [order, session]


DECORATED = {
    "supplies": job(name="supplies")(supplies(take)),
    "supplies_first": job(name="supplies_first")(supplies_first(take_second)),
    "takes_one": job(name="takes_one")(takes_one(take)),
    "by_place": job(name="by_place")(by_place(take)),
    "by_name": job(name="by_name")(by_name(take)),
    "explicit": job(name="explicit")(explicit(take)),
}


def hides(function):
    def inner(*args):
        return function(*args)

    return inner


def parts():
    yield 1


async def async_parts():
    yield 1


async def waits(n):
    return n


generator = job(name="generator")(hides(parts))
async_generator = job(name="async_generator")(hides(async_parts))
coroutine = job(name="coroutine")(hides(waits))


def resize(width, path):
    return f"{path} to {width}"


class Resizer:
    def __init__(self, width):
        self.width = width

    async def __call__(self, path):
        return resize(self.width, path)


thumbnail = job(name="thumbnail")(functools.partial(resize, 80))
preview = job(name="preview")(Resizer(640))
