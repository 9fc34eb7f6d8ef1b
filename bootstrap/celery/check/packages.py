"""Packages that use Celery themselves: a changed import in the project does not reach them."""

from __future__ import annotations

import re
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

from callboard.celery.check.findings import Finding
from callboard.celery.settings import Setting

if TYPE_CHECKING:
    from collections.abc import Iterator

_OWN: Final = "it imports Celery itself"
_BOARD: Final = "it watches Celery's workers, and sees nothing of nodes: use the dashboard, `callboard web`"
_METRICS: Final = "it watches Celery's workers, and sees nothing of nodes: read /metrics of `callboard node --monitor`"
_ENTRIES: Final = "nodes don't fire its entries: write them into beat_schedule, or add them with callboard.Scheduler"
_ONCE: Final = f"{_OWN}: copy it into the project with its imports changed, or write a job with unique=..."
_COPY: Final = f"{_OWN}, so its tasks go to Celery: copy it into the project with its imports changed"
_TRACES: Final = "it hooks into Celery, and does not see nodes: use @callboard.around_job (see the manual, Hooks)"
_SENTRY: Final = (
    "take CeleryIntegration out: after sentry_sdk.init, tasks that fail are reported without it; its "
    "traces and monitors of beat entries are not made"
)
_MAY: Final = "if it imports Celery itself, it goes on to talk to Celery: see whether it does"

_PACKAGES: Final = {
    one.name: one
    for one in (
        Setting(
            "django_celery_results",
            "refused",
            "its tables stay empty: ask AsyncResult(id), or see the jobs in the "
            "admin with 'callboard.django' in INSTALLED_APPS",
        ),
        Setting(
            "django_celery_beat",
            "refused",
            "nodes don't fire the entries of its tables: with 'callboard.django' in "
            "INSTALLED_APPS, staff edits cron entries in the admin; or write them into beat_schedule",
        ),
        Setting("djcelery", "refused", "it is for Celery 3: remove it, and put 'callboard.django' into INSTALLED_APPS"),
        Setting(
            "celery_progress",
            "refused",
            "its views ask Celery's result backend: call self.update_state(meta="
            "{'current': 1, 'total': 9}) in the task, and answer with AsyncResult(id).info in a view of your own",
        ),
        *(Setting(name, "refused", _BOARD) for name in ("flower", "django_celery_monitor")),
        *(
            Setting(name, "refused", _METRICS)
            for name in (
                "celery_exporter",
                "celery_prometheus_exporter",
                "health_check.contrib.celery",
                "health_check.contrib.celery_ping",
            )
        ),
        *(
            Setting(name, "refused", _ENTRIES)
            for name in (
                "redbeat",
                "celerybeatmongo",
                "celery_sqlalchemy_scheduler",
                "sqlalchemy_celery_beat",
                "redisbeat",
            )
        ),
        *(Setting(name, "refused", _ONCE) for name in ("celery_once", "celery_singleton")),
        *(
            Setting(name, "refused", _COPY)
            for name in (
                "djcelery_email",
                "celery_haystack",
                "celery_utils",
                "tenant_schemas_celery",
                "flask_celeryext",
                "flask_celery",
                "pyramid_celery",
                "jobtastic",
            )
        ),
        Setting("celery_batches", "refused", "it is a part of Celery's worker: push lists of items to a plain task"),
        Setting(
            "pytest_celery",
            "refused",
            "it starts Celery's workers: use pytest_plugins = ['callboard.celery.contrib.pytest']",
        ),
        Setting("sentry_sdk.integrations.celery", "differs", _SENTRY),
        Setting(
            "opentelemetry.instrumentation.celery",
            "differs",
            "it traces tasks only while the package celery stays installed: see the manual, Hooks",
        ),
        *(
            Setting(name, "differs", _TRACES)
            for name in (
                "ddtrace.contrib.celery",
                "elasticapm.contrib.celery",
                "raven.contrib.celery",
                "scout_apm.celery",
                "bugsnag.celery",
                "django_structlog.celery",
                "django_guid.integrations.celery",
            )
        ),
        *(
            Setting(name, "differs", "callboard does not use kombu: arguments and results are plain data")
            for name in ("kombu.serialization", "kombu.utils.json.register_type")
        ),
        Setting(
            "kombu.common.Broadcast", "refused", "a task runs on one node, not on each: push it to a queue of each"
        ),
    )
}
_INSTALLED_AS: Final = {
    "celery_redbeat": "redbeat",
    "django_celery": "djcelery",
    "django_celery_email": "djcelery_email",
    "celerybeat_mongo": "celerybeatmongo",
    "edx_celeryutils": "celery_utils",
    "flask_celery_helper": "flask_celery",
    "opentelemetry_instrumentation_celery": "opentelemetry.instrumentation.celery",
}
_LIST: Final = re.compile(r".*\.(txt|in|pip)|pyproject\.toml|setup\.cfg|pipfile|environment.*\.ya?ml|tox\.ini")
_QUOTED: Final = re.compile(r"""["']([A-Za-z][\w.-]*)\s*(\[[^]]*])?\s*(?:[<>=~!;@(][^"']*)?["']""")
_FIRST: Final = re.compile(r"""\s*(?:- |\w+_requires? *= *)?([A-Za-z][\w.-]*)\s*(\[[^]]*])?\s*(?:$|[<>=~!;@\\])""")

WORDS: Final = tuple(sorted({"celery", *(name.partition(".")[0] for name in _PACKAGES if "celery" not in name)}))
"""Words of which at least one occurs in any file that names one of the packages."""


def package_of(dotted: str, *, or_like: bool = False) -> Setting | None:
    """Return the known package for a dotted name. `or_like` also matches unknown ones with "celery" in their name."""
    name = dotted
    while name and name not in _PACKAGES:
        name = name.rpartition(".")[0]
    if name or not or_like:
        return _PACKAGES.get(name)
    first = dotted.partition(".")[0]
    return Setting(first, "differs", _MAY) if "celery" in first and first != "celery" else None


def required(path: str, line: int, text: str, first: re.Match[str] | None = None) -> Iterator[Finding]:
    """Yield findings for a requirements line. Installing a package breaks nothing, so they are only "differs"."""
    for found in filter(None, (first, *_QUOTED.finditer(text))):
        name = re.sub(r"[-_.]+", "_", found[1]).lower()
        package = package_of(_INSTALLED_AS.get(name, name))
        if name == "sentry_sdk" and "celery" in (found[2] or ""):
            package = _PACKAGES["sentry_sdk.integrations.celery"]
        if package is not None:
            yield Finding(path, line, "differs", found[1], package.note)
        elif (
            found is first
            and "celery" in name
            and re.search(r"\.(txt|in|pip)$", path)
            and not re.fullmatch(r"celery(_types|_stubs)?", name)
        ):
            yield Finding(path, line, "differs", found[1], _MAY)


def in_list(path: str, text: str) -> Iterator[Finding]:
    """Yield findings for the packages in a file, if it is a dependency list."""
    if _LIST.fullmatch(PurePath(path).name.lower()):
        for number, whole in enumerate(text.split("\n"), 1):
            line = whole.partition("#")[0][:1000]
            yield from required(path, number, line, _FIRST.match(line))
