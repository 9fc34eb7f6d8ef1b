"""`--env-file`, which every command takes: variables from a file, for those that the environment does not set."""

from __future__ import annotations

import io
import os
import re
from importlib import import_module
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

FLAG: Final = "--env-file"
FILE_MAX_BYTES: Final = 1 << 20
EXPANDED_MAX_CHARS: Final = 1 << 20
_OF_DRIVERS: Final = re.compile(r"QUEUE_(DRIVER|(MEMORY|DATABASE|REDIS)_\w+)")
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
_OPTION: Final = click.Option(
    [FLAG],
    multiple=True,
    metavar="FILE",
    expose_value=False,
    callback=lambda _ctx, _option, paths: load_env_files(paths),
    help="Read variables from a file such as .env. The real environment wins.",
)


class _Value(NamedTuple):
    """A variable's expanded text, and the first unset variable that it refers to, directly or through others."""

    text: str
    unset: str = ""


def add_env_file_option(command: click.Command) -> None:
    """Give the option to a command and its subcommands."""
    if _OPTION not in command.params:
        command.params.append(_OPTION)
        for subcommand in getattr(command, "commands", {}).values():
            add_env_file_option(subcommand)


def without_env_files(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Split a command line into its other arguments and its env files."""
    others: list[str] = []
    paths: list[str] = []
    rest = iter(args)
    for arg in rest:
        if arg.startswith(f"{FLAG}="):
            paths.append(arg.partition("=")[2])
        elif arg == FLAG and (path := next(rest, None)) is not None:
            paths.append(path)
        else:
            others.append(arg)
    return others, paths


def load_env_files(paths: Sequence[str]) -> list[str]:
    """Set the files' variables that are not set yet, and return their names. A later file overrides an earlier one.

    Raises:
        InvalidArgument: A file can't be read, is empty, has a malformed line, or gives one of callboard's variables an
            unset `${NAME}`. The message shows no value.
        UsageError: python-dotenv is not installed.
    """
    if not paths:
        return []
    from callboard.backends.extras import importing_extra  # noqa: PLC0415 - most commands need none of it

    with importing_extra(f"{FLAG} needs", "dotenv"):
        import_module("dotenv")

    assignments = [assignment for path in paths for assignment in _assignments(path)]
    new = {name: value for name, value in _expanded(assignments).items() if not _is_set(name)}
    for name, value in new.items():
        if value.unset and _is_ours(name):
            raise InvalidArgument(
                f"{name} in the env file needs ${{{value.unset}}}, which is not set: set it in the environment or on "
                f"an earlier line, or write ${{{value.unset}:-DEFAULT}}"
            )
    os.environ.update({name: value.text for name, value in new.items()})
    return list(new)


def _expanded(assignments: Sequence[tuple[str, str]]) -> dict[str, _Value]:
    """Expand references as python-dotenv does, which neither tells of unset variables nor limits the result."""
    from dotenv.variables import Variable, parse_variables  # noqa: PLC0415 - as above

    values: dict[str, _Value] = {}

    def value_of(reference: Variable) -> _Value:
        name = reference.name
        if name in os.environ and (_is_set(name) or name not in values):
            return _Value(os.environ[name])
        if name in values:
            return values[name]
        if reference.default is not None:
            return _Value(reference.default)
        return _Value("", re.split(r"\W", name)[0] or "NAME")  # the rest of `${NAME-default}` may be a secret

    size = 0
    for name, text in assignments:
        parts = [
            value_of(one) if isinstance(one, Variable) else _Value(one.resolve({})) for one in parse_variables(text)
        ]
        size += sum(len(part.text) for part in parts)
        if size > EXPANDED_MAX_CHARS:
            raise InvalidArgument(
                f"at {name}, the env file's variables have grown to over {EXPANDED_MAX_CHARS:,} characters: "
                "shorten them, or repeat fewer of them by ${NAME}"
            )
        unset = next((part.unset for part in parts if part.unset), "")
        values[name] = _Value("".join(part.text for part in parts), unset)
    return values


def _is_ours(name: str) -> bool:
    from callboard.config.sources import VARIABLES  # noqa: PLC0415 - as above

    return name in VARIABLES or _OF_DRIVERS.fullmatch(name) is not None


def _is_set(name: str) -> bool:
    """Return whether the environment has a variable. Ours need a value, which their `_FILE` twins may give."""
    from callboard.config.variables import forms_of  # noqa: PLC0415 - as above
    from callboard.core.text.typed import bare  # noqa: PLC0415 - as above

    return any(bare(os.environ.get(form, "")) for form in forms_of(name)) if _is_ours(name) else name in os.environ


def _assignments(path: str) -> Iterator[tuple[str, str]]:
    """Yield a file's names and values. `load_dotenv` would skip a malformed line, and so lose a setting."""
    from dotenv.parser import parse_stream  # noqa: PLC0415 - as above

    content = _text_of(path)
    if not content.strip() and path != os.devnull:
        raise InvalidArgument(
            f"the env file {path} is empty: fill it, or if it needs no variables, give it a # comment"
        )
    for binding in parse_stream(io.StringIO(content, newline=None)):
        text = binding.original.string
        if binding.error or "\0" in text or (binding.key is not None and not _NAME.fullmatch(binding.key)):
            line = binding.original.line + text[: len(text) - len(text.lstrip())].count("\n")
            raise InvalidArgument(
                f"line {line} of the env file {path} can't be read: write NAME=value, and close each quote"
            )
        if binding.key is not None and binding.value is not None:
            yield binding.key, os.fsdecode(binding.value.encode())  # the bytes that a shell would set, in any locale


def _text_of(path: str) -> str:
    from callboard.core.text.typed import decoded  # noqa: PLC0415 - as above

    try:
        with open(os.path.expanduser(path), "rb") as file:  # noqa: PTH111, PTH123 - `--help` does without pathlib
            data = file.read(FILE_MAX_BYTES + 1)
        if len(data) > FILE_MAX_BYTES:
            raise InvalidArgument(f"the env file {path} has more than {FILE_MAX_BYTES:,} bytes")
        return decoded(data)
    except OSError as error:
        raise InvalidArgument(f"the env file {path} can't be read: {error.strerror}", cause=error) from error
    except UnicodeDecodeError:
        raise InvalidArgument(f"the env file {path} is not UTF-8: save it in that encoding") from None
