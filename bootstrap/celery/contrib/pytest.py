"""Celery's fixtures for pytest: `pytest_plugins = ["callboard.celery.contrib.pytest"]`. Tasks run from memory."""

from __future__ import annotations

from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any

import pytest

from callboard.celery.app.base import Celery
from callboard.celery.contrib.testing.worker import TestWorker, in_memory, start_worker
from callboard.celery.current import apps

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping, Sequence

__all__ = [
    "celery_app",
    "celery_class_tasks",
    "celery_config",
    "celery_enable_logging",
    "celery_includes",
    "celery_parameters",
    "celery_session_app",
    "celery_session_worker",
    "celery_worker",
    "celery_worker_parameters",
    "celery_worker_pool",
    "depends_on_current_app",
    "pytest_configure",
    "use_celery_app_trap",
]


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker for per-test settings: `@pytest.mark.celery(task_always_eager=True)`."""
    config.addinivalue_line("markers", "celery(**settings): settings of this test's app")


@contextmanager
def _app(request: pytest.FixtureRequest, config: Mapping[str, Any], parameters: Mapping[str, Any]) -> Generator[Celery]:
    mark = request.node.get_closest_marker("celery")  # pyright: ignore[reportUnknownMemberType, reportUnknownVariableType]
    before = apps.current
    given: dict[str, Any] = {"main": "celery.tests", **parameters}
    app = Celery(**given)
    app.conf.update({**config, **(mark.kwargs if mark else {})})  # pyright: ignore[reportUnknownMemberType]
    try:
        with in_memory():
            yield app
    finally:
        apps.current = before


@contextmanager
def _worker(app: Celery, includes: Sequence[str], classes: Sequence[Any]) -> Generator[TestWorker]:
    for name in includes:
        import_module(name)
    for one in classes:
        app.register_task(one)
    with start_worker(app) as worker:
        yield worker


@pytest.fixture(scope="session")
def celery_config() -> dict[str, Any]:
    """Return the settings of the test apps. Override this fixture."""
    return {}


@pytest.fixture(scope="session")
def celery_parameters() -> dict[str, Any]:
    """Return the arguments for `Celery()`. Override this fixture."""
    return {}


@pytest.fixture(scope="session")
def celery_includes() -> Sequence[str]:
    """Return the modules to import before a worker starts. Override this fixture."""
    return ()


@pytest.fixture(scope="session")
def celery_class_tasks() -> Sequence[Any]:
    """Return the class-based tasks to register. Override this fixture."""
    return ()


@pytest.fixture(scope="session")
def celery_enable_logging() -> bool:
    """Exist for compatibility only: pytest shows what tasks log."""
    return False


@pytest.fixture(scope="session")
def use_celery_app_trap() -> bool:
    """Exist for compatibility only."""
    return False


@pytest.fixture(scope="session")
def celery_worker_pool() -> str:
    """Exist for compatibility only: tasks run on one thread."""
    return "solo"


@pytest.fixture(scope="session")
def celery_worker_parameters() -> dict[str, Any]:
    """Exist for compatibility only."""
    return {}


@pytest.fixture(scope="session")
def celery_session_app(
    request: pytest.FixtureRequest, celery_config: dict[str, Any], celery_parameters: dict[str, Any]
) -> Generator[Celery]:
    """Provide an app for the whole test session."""
    with _app(request, celery_config, celery_parameters) as app:
        yield app


@pytest.fixture(scope="session")
def celery_session_worker(
    celery_session_app: Celery, celery_includes: Sequence[str], celery_class_tasks: Sequence[Any]
) -> Generator[TestWorker]:
    """Run a worker for the whole test session."""
    with _worker(celery_session_app, celery_includes, celery_class_tasks) as worker:
        yield worker


@pytest.fixture
def celery_app(
    request: pytest.FixtureRequest, celery_config: dict[str, Any], celery_parameters: dict[str, Any]
) -> Generator[Celery]:
    """Provide an app for one test."""
    with _app(request, celery_config, celery_parameters) as app:
        yield app


@pytest.fixture
def celery_worker(
    celery_app: Celery, celery_includes: Sequence[str], celery_class_tasks: Sequence[Any]
) -> Generator[TestWorker]:
    """Run a worker for one test."""
    with _worker(celery_app, celery_includes, celery_class_tasks) as worker:
        yield worker


@pytest.fixture
def depends_on_current_app(celery_app: Celery) -> None:
    """Request `celery_app`, which is always the current app."""
