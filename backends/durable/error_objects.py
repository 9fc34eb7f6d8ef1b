"""The objects that a step's error carries: which of them come back as themselves, and a placeholder for the others.

Classes are looked up among those that are loaded. Nothing is imported by a stored name, and no `__init__` is called.
"""

from __future__ import annotations

import sys
from dataclasses import is_dataclass
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, NoReturn, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

REBUILT: Final = "_callboard_rebuilt"
"""The attribute of the classes that were made for a replay."""
_ACTIVE: Final = frozenset(
    {
        "__del__",
        "__call__",
        "__getattr__",
        "__getattribute__",
        "__enter__",
        "__aenter__",
        "__get__",
        "__new__",
        "__next__",
    }
)
"""Special methods of objects that are more than their fields."""
_OPERATORS: Final = ("add", "sub", "mul", "truediv", "floordiv", "mod", "and", "or", "xor")
_REFUSED: Final = (
    "eq",
    "ne",
    "lt",
    "le",
    "gt",
    "ge",
    "hash",
    "len",
    "iter",
    "contains",
    "getitem",
    "call",
    "int",
    "float",
    "index",
    "abs",
    "neg",
    "round",
    "bytes",
    "fspath",
    *_OPERATORS,
    *(f"r{name}" for name in _OPERATORS),
)


class Losses(Protocol):
    """The receiver of a job's uses of what was not stored."""

    def refuse(self, what: str) -> NoReturn:
        """Fail the job permanently."""
        ...

    def warn(self, what: str) -> None:
        """Report a use that may only be for a log."""
        ...


def name_of(kind: type) -> str:
    """Return the stored name of a class."""
    return f"{kind.__module__}:{kind.__qualname__}"


def lookup(name: str) -> Any:
    """Return what a loaded module has under a stored name, or None. It runs no `__getattr__` or property."""
    module, _, path = name.partition(":")
    found: Any = sys.modules.get(module)
    for number, part in enumerate(path.split(".")):
        found = getattr(found, "__dict__", {}).get(part) if not number or issubclass(type(found), type) else None
    return found


def subclasses(root: type) -> Iterator[Any]:
    """Yield a class and all loaded classes below it."""
    seen, waiting = {id(root)}, [root]
    while waiting:
        yield (kind := waiting.pop())
        below: list[type] = type.__subclasses__(kind)
        new = [one for one in below if id(one) not in seen and REBUILT not in vars(one)]
        seen.update(map(id, new))
        waiting += new


def classes_named(name: str) -> list[Any]:
    """Return the loaded classes of a stored name. A function makes a new one at each call."""
    if isinstance(found := lookup(name), type) and name_of(found) == name:
        return [found]
    qualname = name.partition(":")[2]
    return [kind for kind in subclasses(object) if kind.__qualname__ == qualname and name_of(kind) == name]


def is_model(kind: type) -> bool:
    """Return True for a model of pydantic 2."""
    return hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_construct")


def _is_named_tuple(kind: type) -> bool:
    return hasattr(kind, "_fields") and tuple in kind.__mro__


def is_record(kind: Any) -> bool:
    """Return True if the fields of an instance are all that there is to it."""
    if is_model(kind):
        return not kind.__private_attributes__
    return (
        kind is SimpleNamespace
        or _is_named_tuple(kind)
        or not any(_ACTIVE.intersection(vars(base)) for base in kind.__mro__[:-1])
    )


def is_marker(kind: Any) -> bool:
    """Return True if a class may come back as a value. Stored data must not choose any callable."""
    return (
        kind.__init__ is object.__init__
        if is_record(kind) and not is_dataclass(kind)
        else (is_dataclass(kind) or issubclass(kind, Exception))
    )


def fields_of(value: Any) -> dict[str, Any]:
    """Return the attributes of an object."""
    kind = value.__class__
    if _is_named_tuple(kind):
        return dict(zip(kind._fields, value, strict=True))
    if is_model(kind):
        return {**vars(value), **(value.model_extra or {})}
    declared = [vars(base).get("__slots__", ()) for base in kind.__mro__]
    slots: list[str] = [name for names in declared for name in ([names] if isinstance(names, str) else names)]
    return {
        **{name: getattr(value, name) for name in slots if not name.startswith("__") and hasattr(value, name)},
        **getattr(value, "__dict__", {}),
    }


def record_of(kind: Any, fields: Mapping[str, Any], given: set[str]) -> object:
    """Make an instance of a record class. `given` names the fields of a model that were not defaults."""
    if is_model(kind):
        return kind.model_construct(given, **fields)
    if _is_named_tuple(kind):
        return kind._make(fields[name] for name in kind._fields)
    made = kind.__new__(kind)
    for name, value in fields.items():
        object.__setattr__(made, name, value)
    return made


class NotStored:
    """A placeholder with an object's public fields, class and text. Any other use fails the job."""

    _facts: Mapping[str, Any]
    _losses: Losses

    def _refuse(self, *_args: object, **_kwargs: object) -> NoReturn:
        self._losses.refuse(f"its {type(self).__name__} has only plain fields")

    def _class(self) -> type:
        for name in self._facts.get("classes", ()):
            if found := classes_named(name):
                kind: type = found[0] if len(found) == 1 else self._refuse()
                return kind
        self._losses.warn(f"the class of its {type(self).__name__} is missing")  # an object without facts names none
        return type(self)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or (name.startswith("_") and name not in self._facts.get("hidden", ())):
            raise AttributeError(name)
        if (
            name not in self._facts.get("hidden", [name])
            and name_of(kind := self._class()) == self._facts["classes"][0]
            and not (hasattr(kind, name) or hasattr(kind, "__getattr__"))
        ):
            raise AttributeError(name)
        return self._refuse()

    def __bool__(self) -> bool:
        return bool(self._facts["bool"]) if "bool" in self._facts else self._refuse()

    def _text(self, form: str) -> str:
        if form not in self._facts:
            self._losses.warn(f"the text of its {type(self).__name__} is missing")
        return str(self._facts.get(form, f"<{type(self).__name__}>"))

    def __repr__(self) -> str:
        return self._text("repr")

    def __str__(self) -> str:
        return self._text("str")


def placeholder(name: str, fields: Mapping[str, Any], facts: Mapping[str, Any], losses: Losses) -> object:
    """Return a `NotStored` that `isinstance` and `match` take for the object."""
    methods = vars(NotStored)
    kind = type(
        name,
        (NotStored,),
        {
            REBUILT: True,
            "_facts": facts,
            "_losses": losses,
            "__class__": property(methods["_class"]),
            **{f"__{special}__": methods["_refuse"] for special in _REFUSED},
        },
    )
    made = kind()
    vars(made).update({field: value for field, value in fields.items() if not field.startswith("_")})
    return made
