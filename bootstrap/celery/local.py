"""Proxies for objects resolved on use, such as the current app, or a task whose app is not configured yet."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class Proxy:
    """A transparent proxy for the object that `find` returns."""

    __slots__ = ("__weakref__", "_find")

    def __init__(self, find: Callable[[], Any]) -> None:
        """Keep `find`, which is called at each use."""
        object.__setattr__(self, "_find", find)

    def _get_current_object(self) -> Any:
        """Return the proxied object. The method's name is Celery's."""
        return object.__getattribute__(self, "_find")()

    @property
    def __class__(self) -> Any:
        return self._get_current_object().__class__

    @__class__.setter
    def __class__(self, kind: type) -> None:
        self._get_current_object().__class__ = kind

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]  # `mock.patch` reads the original from here
        found: dict[str, Any] = vars(self._get_current_object())
        return found

    @property
    def __wrapped__(self) -> Any:
        return self._get_current_object().__wrapped__

    @property
    def __doc__(self) -> str | None:  # type: ignore[override]  # a property, so that each proxy has its own
        return self._get_current_object().__doc__  # type: ignore[no-any-return]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._get_current_object(), name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._get_current_object(), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._get_current_object(), name)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the proxied object."""
        return self._get_current_object()(*args, **kwargs)

    def __getitem__(self, key: Any) -> Any:
        return self._get_current_object()[key]

    def __iter__(self) -> Iterator[Any]:
        return iter(self._get_current_object())

    def __bool__(self) -> bool:
        return bool(self._get_current_object())

    def __eq__(self, other: object) -> bool:
        mine = self._get_current_object()
        return bool(mine == (other._get_current_object() if type(other) is Proxy else other))

    def __hash__(self) -> int:
        return hash(self._get_current_object())

    def __dir__(self) -> list[str]:
        return dir(self._get_current_object())

    def __repr__(self) -> str:
        return repr(self._get_current_object())


def direct(thing: Any) -> Any:
    """Return the object behind a Proxy, and any other value unchanged."""
    return object.__getattribute__(thing, "_find")() if type(thing) is Proxy else thing
