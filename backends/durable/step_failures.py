"""Rebuild a step's exception, so that a later run takes the same branch or fails.

Nothing is imported by a stored name, and no `__init__` is called: the class is looked up among the loaded exceptions.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from decimal import Decimal
from enum import Enum, Flag
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

from callboard.backends.durable.error_encoding import (
    COLLECTIONS,
    TEXT_MAX,
    class_names,
    is_validation_error,
    text_of,
)
from callboard.backends.durable.error_objects import (
    REBUILT,
    classes_named,
    fields_of,
    is_marker,
    is_record,
    lookup,
    name_of,
    placeholder,
    record_of,
    subclasses,
)
from callboard.backends.durable.step_values import untag
from callboard.core.codec import decode
from callboard.core.errors import usage_failure
from callboard.core.execution.error_groups import parts_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.execution.runs import WarningCode


class Replay(Protocol):
    """The run in which an error is raised again."""

    @property
    def is_over(self) -> bool:
        """True once the job's function has failed. Hooks and error reports choose no branch."""
        ...

    def refuse(self, why: str) -> NoReturn:
        """Fail the job permanently, even if it catches the error."""
        ...

    def expect_handler(self, error: BaseException, message: str) -> None:
        """Refuse the job if it no longer catches this error."""
        ...

    def warn(self, code: WarningCode, name: str, message: str) -> None:
        """Warn of a loss, or refuse a strict job."""
        ...

    def report_divergence(self, code: WarningCode, name: str, message: str) -> None:
        """Refuse a job whose replay would take another branch."""
        ...


class _Headers(dict[str, Any]):
    """A mapping that ignored the case of its keys."""

    def __getitem__(self, key: str) -> Any:
        return super().__getitem__(key.lower())

    def __contains__(self, key: object) -> bool:
        return super().__contains__(str(key).lower())

    def get(self, key: str, default: Any = None) -> Any:
        return super().get(key.lower(), default)


def decode_failure(step: str, data: bytes, run: Replay | None = None) -> Exception:
    """Rebuild an exception. Raises PermanentError if its class does not allow that."""
    decoder = _Decoder(step)
    try:
        rebuilt = decoder.error(decode(data))
    except Exception as error:
        raise usage_failure(
            f"step {step!r} failed in an earlier run, and its error can't be raised again ({error}): "
            "catch the error within the step, or use @callboard.step",
            cause=error,
        ) from error
    decoder.run = run  # only now: the rebuilding tries placeholders, too
    if decoder.lost:
        decoder.warn(decoder.lost)
    for part in parts_of(rebuilt):
        if run is not None and id(part) in decoder.stand_ins:
            name, is_gone = decoder.stand_ins[id(part)]
            message = (
                f"step {step!r} failed with {name.replace(':', '.')} in an earlier run, and that class is gone, "
                "so no `except` that names it matches: keep it importable under that name, and import it"
            )
            run.expect_handler(part, message)
            if is_gone:
                run.report_divergence("error_incomplete", step, message)
    return rebuilt


class _Decoder:
    """Rebuilds one error, and is the `Losses` of its placeholders."""

    def __init__(self, step: str) -> None:
        self._step = step
        self.run: Replay | None = None
        self.lost = ""  # a loss whose use can't be noticed
        self.stand_ins: dict[int, tuple[str, bool]] = {}
        """By the id of each error whose class is not loaded: its name, and whether its module has lost it."""

    def _message(self, what: str) -> str:
        return (
            f"the error of step {self._step!r} is raised again from the store, where {what}: catch the error "
            "within the step, and return what the job needs"
        )

    def refuse(self, what: str) -> NoReturn:
        if self.run is not None and not self.run.is_over:
            self.run.refuse(self._message(what))
        raise usage_failure(self._message(what))

    def warn(self, what: str) -> None:
        if self.run is not None and not self.run.is_over:
            self.run.warn("error_incomplete", self._step, self._message(what))

    def _value(self, plain: Any) -> Any:
        return untag(plain, self._other)

    def _other(self, data: Any) -> object:
        tag, first, *rest = data
        if tag == "error":
            return self.error(first)
        if tag == "Decimal":
            return Decimal(first)
        if tag in ("headers", "mapping"):
            items = self._value(first)
            return items if tag == "mapping" else _Headers({name.lower(): value for name, value in items.items()})
        if tag == "object":
            return self._object(first, self._value(rest[0]), rest[1] if rest[1:] else {})
        with suppress(Exception):  # its class is gone or ambiguous, or an item is a placeholder
            return COLLECTIONS[first](self._value(rest[1])) if tag == "collection" else _named(tag, first, *rest)
        if tag in ("enum", "class") and classes_named(first):  # the job may compare it with `is`, which can't refuse
            self.lost = f"its {first.partition(':')[2]} is missing"
        return placeholder(first, {}, {}, self)

    def _object(self, name: str, fields: Mapping[str, Any], facts: Mapping[str, Any]) -> object:
        kinds = classes_named(facts["classes"][0]) if "constant" in facts else []
        if len(kinds) == 1 and is_record(kinds[0]) and not any(field.startswith("_") for field in fields):
            constant = lookup(facts["constant"])
            with suppress(Exception):  # a field is a placeholder
                if type(constant) is kinds[0] and all(fields_of(constant)[key] == fields[key] for key in fields):
                    return constant
            if kinds[0] is object:
                self.lost = "the identity of its object is missing"
            with suppress(Exception):  # it has private fields, or new code has changed its class
                return record_of(kinds[0], fields, set(facts["record"]))
        return placeholder(name, fields, facts, self)

    def error(self, plain: Any) -> Exception:
        names, text, args, fields, cause, *rest = plain
        kind, more = _class_of(names), self._value(rest[0] if rest else {})
        if more.get("cut"):
            self.lost = "its attributes are missing"
        if is_validation_error(kind):
            return _validation_error(kind, more.get("title", "a step of an earlier run"), more.get("errors", ()))
        make = partial(_instance, args=list(map(self._value, args)), fields=self._value(fields))
        error = make(kind)
        if text_of(error) != text:

            def message(_self: object) -> str:
                if len(text) >= TEXT_MAX:
                    self.warn(f"its text is cut to {TEXT_MAX:,} characters")
                return str(text)

            with suppress(TypeError):  # a final class keeps its own text
                error = make(_subclass(names[0], [kind], __str__=message))
        for link, linked in (("__context__", more.get("context")), ("__cause__", self._value(cause))):
            if Exception in type(linked).__mro__:
                object.__setattr__(error, link, linked)
        if REBUILT in vars(kind) and "<locals>" not in names[0] and name_of(kind.__bases__[0]) != names[0]:
            self.stand_ins[id(error)] = names[0], bool(more.get("named")) and names[0].partition(":")[0] in sys.modules
        return error


def _named(tag: str, name: str, member: Any, bits: int | None = None) -> object:
    """Return a class, or a member of an enum. Raises if there is not exactly one."""
    (kind,) = classes_named(name)
    if tag == "enum" and issubclass(kind, Enum):
        return kind(bits) if issubclass(kind, Flag) and bits is not None else kind[member]
    if tag == "class" and is_marker(kind):
        return kind
    raise TypeError(name)


def _subclass(name: str, bases: Sequence[type], **methods: object) -> type:
    module, _, qualname = name.partition(":")
    return type(
        qualname.rpartition(".")[2],
        tuple(bases),
        {"__module__": module, "__qualname__": qualname, REBUILT: True, **methods},
    )


def _class_of(names: Sequence[str]) -> type:
    """Return the class with these bases. Make one if none is loaded, or several are, as of a local class."""
    named = lookup(names[0])
    if isinstance(named, type) and class_names(named) == list(names):
        return named
    if isinstance(named, type) and issubclass(named, Exception) and name_of(named) != names[0]:
        return named  # it has moved, and its old module imports it
    loaded = sorted(
        (kind for kind in subclasses(Exception) if name_of(kind) in names), key=lambda kind: names.index(name_of(kind))
    )
    fitting = [kind for kind in loaded if set(class_names(kind)) <= set(names)]
    # A class with other bases is a namesake, unless it is the only one: then new code has changed them.
    found = [kind for kind in loaded if kind in fitting or name_of(kind) not in map(name_of, fitting)]
    bases = [kind for kind in found if not any(kind in other.__mro__[1:] for other in found)]
    own: type = bases[0]
    return own if len(bases) == 1 and name_of(own) == names[0] else _subclass(names[0], bases)


def _validation_error(kind: Any, title: str, details: Sequence[Any]) -> Exception:
    def line(detail: Any) -> Any:
        with suppress(KeyError, TypeError):  # a type of the application's own
            kind.from_exception_data(title, [detail])
            return detail
        custom = lookup("pydantic_core:PydanticCustomError")(detail["type"], detail["msg"], detail.get("ctx"))
        return {**detail, "type": custom}

    error: Exception = kind.from_exception_data(title, list(map(line, details)))
    return error


def _instance(kind: Any, args: Sequence[Any], fields: Mapping[str, Any]) -> Exception:
    new: Callable[..., Exception] = next(base.__new__ for base in kind.__mro__ if not hasattr(base.__new__, "__code__"))
    error = new(kind, *args) if issubclass(kind, BaseExceptionGroup) else new(kind)
    vars(BaseException)["args"].__set__(error, tuple(args))
    for name, value in fields.items():
        if name == "__notes__" or not name.startswith("__"):
            object.__setattr__(error, name, value)
    return error
