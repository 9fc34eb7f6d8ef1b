"""All that users write of callboard: names with their arguments, commands with their flags, settings, events, routes.

`python public_names.py` prints it, of whichever callboard Python finds, a line each.
"""

from __future__ import annotations

import inspect
import json
import re
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from old_version import RELEASES

from callboard.cli.main import cli
from callboard.core.events import EVENTS

if TYPE_CHECKING:
    from collections.abc import Iterator

try:
    from callboard.config.sources import SETTINGS
except ImportError:  # bd7c242
    from callboard.config import SETTINGS


OLD = {
    release: json.loads((Path(__file__).parent / "stored" / release / "public_names.json").read_text())
    for release in RELEASES
}
"""This script's output for each release."""
MODULES = ("callboard", "callboard.messages", "callboard.testing", "callboard.web", "callboard.celery")
BY_NAME = {"KEYWORD_ONLY", "POSITIONAL_OR_KEYWORD"}


def public_names() -> dict[str, Any]:
    """Everything, by name."""
    found: dict[str, Any] = {}
    for module in map(import_module, filter(find_spec, MODULES)):
        for name in module.__all__:
            if not inspect.ismodule(getattr(module, name)):
                found |= described(f"{module.__name__}.{name}", getattr(module, name))
    found |= commands(cli, "$ callboard")
    found |= dict.fromkeys(routes())
    found |= {f"setting {one.name}": [one.variable, one.flag, one.default, *one.choices] for one in SETTINGS.values()}
    return found | {f"event {name}": [doc.level, *fields(doc.meaning)] for name, doc in EVENTS.items()}


def described(name: str, thing: Any) -> Iterator[tuple[str, Any]]:
    """A name and, of a class, what callboard gives it: the arguments of what can be called, else nothing."""
    if not inspect.isclass(thing):
        yield name, arguments(thing) if inspect.isroutine(thing) or callable(thing) else None
        return
    yield name, arguments(thing)
    yield f"{name} is", [base.__name__ for base in thing.__mro__[1:-1] if not base.__name__.startswith("_")]
    for attribute in dir(thing):
        owner = next((base for base in thing.__mro__ if attribute in vars(base)), None)
        if not attribute.startswith("_") and owner and owner.__module__.startswith("callboard"):
            value = getattr(thing, attribute)
            yield f"{name}.{attribute}", arguments(value) if inspect.isroutine(value) and callable(value) else None


def arguments(thing: Any) -> list[list[str | None]]:
    """Name, how it is given, and its default (None: it has none)."""
    return [
        [one.name, one.kind.name, None if one.default is one.empty else re.sub(" at 0x.*", "", repr(one.default))]
        for one in inspect.signature(thing).parameters.values()
        if one.name != "self"
    ]


def commands(command: click.Command, path: str, parent: click.Context | None = None) -> Iterator[tuple[str, Any]]:
    """By path and flag, or place: how many values, whether repeated, a switch, required; choices."""
    # Commands keep what they made of it, such as -h.
    context = click.Context(command, parent=parent, **command.context_settings)
    for one in command.get_params(context):
        for name in one.opts if isinstance(one, click.Option) else (str(one.name).upper(),):
            yield (
                f"{path} {name}",
                [
                    one.nargs,
                    one.multiple,
                    getattr(one, "is_flag", False),
                    one.required,
                    *getattr(one.type, "choices", ()),
                ],
            )
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), f"{path} {name}", context)


def routes() -> Iterator[str]:
    """Those of the board, with their methods."""
    if find_spec("callboard.web"):
        for route in import_module("callboard.web").app("memory://routes", login=lambda _request: None).routes:
            yield from (f"route {method} {route.path}" for method in sorted(route.methods))


def fields(meaning: str) -> list[str]:
    """An event's own fields: the words behind the last colon that are names."""
    description = re.sub(r" \([^)]*\)", "", meaning.rpartition(": ")[2] if ": " in meaning else "")
    return [word for word in re.split("[,;] ", description) if word.isidentifier()]


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(about)}" for name, about in public_names().items()]
    print("{\n" + ",\n".join(lines) + "\n}")  # noqa: T201 - what it is for
