"""Unsupported attributes of the app. Using one raises an error with its name and a remedy."""

from __future__ import annotations

from typing import Any

from callboard.celery.exceptions import Unsupported


class NotThere(Unsupported, AttributeError):
    """Raised for an unsupported attribute. As an AttributeError, it hides that from `hasattr` and introspection."""


class Missing:
    """An attribute of the app that raises NotThere."""

    def __init__(self, instead: str) -> None:
        self.instead = instead
        self._name = ""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, app: object, owner: type | None = None) -> Any:
        if app is None:
            return self
        raise NotThere(f"app.{self._name} is not supported: {self.instead}")
