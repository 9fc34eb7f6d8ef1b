"""The conditions by which programs, commands and the dashboard select jobs."""

from __future__ import annotations

import json
import operator
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypedDict, cast

from callboard.core.body import read_body
from callboard.core.checks import did_you_mean, lookup_id, seconds, several
from callboard.core.definitions.argument_keys import stored_tag
from callboard.core.durable.steps import step_name
from callboard.core.error_record import read_error
from callboard.core.errors import CodecError, InvalidArgument, Unsealed
from callboard.core.monitoring.search import SEARCH_MAX, Term, fits
from callboard.core.records import JobState
from callboard.core.storage.key_lists import is_of_tenant
from callboard.core.storage.wait_lists import shown_state
from callboard.core.storage.wrappers import is_wrapper
from callboard.core.text.typed import age_s, duration_s

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from callboard.core.records import ErrorRecord, JobRecord

STATES: Final = {state.name.lower(): state for state in JobState if state is not JobState.FORGOTTEN}
STEP_STATES: Final = ("done", "failed", "open")
_COMPARISON: Final = re.compile(r"\s*([\w.-]*)\s*(<=|>=|!=|<|>|=)\s*(.*)", re.DOTALL)
_UNIX_TIME: Final = re.compile(r"\d{9}")
_WORD: Final = re.compile(r"[\w*.:/@+#-]+")
_STRAY_SYNTAX: Final = re.compile(
    r"""^[=~(\[{]|[<>&|,;"`\u201c-\u201e]|\B['\u2018\u2019]|[\s!~]=|^!|(^|\s)(and|or|not|in|is|like)\s""", re.IGNORECASE
)
"""Quotes, lists and operators of other query languages."""
_QUALIFIED_NAME: Final = re.compile(r"^([\w.]+)(?::|$)", re.MULTILINE)
"""A class with its module, as in the last line of a traceback."""
_PASSED_ON: Final = re.compile(r"(?:^|: )(\w+)(?=[:;] |$)")
_OPERATORS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_MISSING: Final = object()
Time = datetime | timedelta | float | str


class MoreConditions(TypedDict, total=False):
    """The further keywords of `Queue.jobs`. None stands for any."""

    tenant: str | None
    version: str | None
    since: Time | None
    until: Time | None
    step: str | None
    step_state: str | None
    result: str | float | Callable[[Any], bool] | None
    ids: Iterable[str] | None
    error: str | type[BaseException] | None


class Conditions(MoreConditions, total=False):
    """All keywords that select jobs."""

    state: str | None
    queue: str | None
    name: str | None
    tag: str | None


class JobFilter(NamedTuple):
    """Validated `Conditions`. A job must meet all that are not None."""

    state: JobState | None = None
    queue: str | None = None
    name: str | None = None
    tag: str | None = None
    tenant: str | None = None
    version: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    step: str | None = None
    step_state: str | None = None
    result: Callable[[Any], bool] | None = None
    ids: tuple[str, ...] | None = None
    error: str | None = None

    def fits(self, job: JobRecord) -> bool:
        """Return True if a job meets the conditions on its record. Those on a step need a read.

        A child's wrapper fits only if it is asked for, by its id or its name.

        Raises:
            Unsealed: The filter has an error, and the job's error needs a payload key that this process lacks.
        """
        if self.ids is None and self.name is None and is_wrapper(job.id, job.name):
            return False
        name, _, version = job.name.partition("@")
        return (
            self.state in (None, shown_state(job))
            and self.queue in (None, job.queue)
            and self.version in (None, version)
            and (self.name in (None, job.name) or (self.version is not None and self.name == name))
            and (self.since_ms is None or self.since_ms <= job.pushed_ms)
            and (self.until_ms is None or job.pushed_ms < self.until_ms)
            and (self.tenant is None or is_of_tenant(job.key_spec, self.tenant))
            and (self.tag is None or self.tag in tags_of(job))
            and (self.error is None or _has_error(job, self.error))
        )


def _has_error(job: JobRecord, pattern: str) -> bool:
    if job.error is None:
        return False
    error = read_error(job.error)
    if error.kind == "Unsealed" and pattern != "unsealed":  # or no job would match, and nobody would know why
        raise Unsealed(f"jobs can't be selected by their error: {error.message}")
    return fits(Term("error", pattern), error_texts(error))


def error_texts(error: ErrorRecord) -> tuple[str, ...]:
    """Return the texts by which an error is found: its class, its message, and both, as lists show them.

    A job that has passed on the error of a child or step is also found by that error's class.
    """
    texts = [error.kind, error.message, f"{error.kind}: {error.message}" if error.kind else ""]
    if (suffix := f".{error.kind}") in error.traceback:
        texts += [name for name in _QUALIFIED_NAME.findall(error.traceback) if name.endswith(suffix)]
    if error.kind in {"JobFailed", "StepFailed"}:
        texts += _PASSED_ON.findall(error.message)[:1]
    return tuple(texts)


def tags_of(job: JobRecord) -> list[str]:
    """Return a job's tags, or none if its body can't be read."""
    with suppress(CodecError):
        return list(read_body(job.body).options.get("tags", ()))
    return []


def filter_of(conditions: Mapping[str, Any], now_ms: Callable[[], int], *, only_reads: bool = False) -> JobFilter:
    """Validate `Conditions`. Raises InvalidArgument, also for empty or ambiguous ones unless `only_reads` is set."""
    for key in conditions:
        _one_of(key, Conditions.__annotations__, "condition")
    given = {key: value for key, value in conditions.items() if value is not None}
    if not only_reads:
        check_unambiguous(given)
    if "step" not in given and given.keys() & {"step_state", "result"}:
        raise InvalidArgument("a step's state or result needs the step's name: give the step too")
    for key in given.keys() & {"tenant", "version"}:
        given[key] = str(given[key])
    for key in given.keys() & {"since", "until"}:
        given[f"{key}_ms"] = _instant_ms(given.pop(key), key, now_ms)
    checks: dict[str, Callable[[Any], object]] = {
        "state": lambda state: STATES[_one_of(state, STATES, "state")],
        "tag": lambda tag: tag and stored_tag(tag),
        "step": step_name,
        "step_state": lambda state: _one_of(state, STEP_STATES, "step state"),
        "result": _predicate,
        "error": _error_pattern,
        "ids": lambda ids: tuple(dict.fromkeys(map(lookup_id, several(ids, "ids")))),
    }
    given.update({key: check(given[key]) for key, check in checks.items() if key in given})
    return JobFilter(**given)


def check_unambiguous(conditions: Mapping[str, Any]) -> None:
    """Raise InvalidArgument if a condition is empty, or may not mean what it seems to."""
    texts = {key: value for key, value in conditions.items() if isinstance(value, str)}
    for key, text in texts.items():
        if not text.strip():
            raise InvalidArgument(f"the condition {key} is empty: give it a value, or leave it out")
        if key in {"since", "until"}:
            age_s(text)  # it refuses what may mean months
        if key == "result":
            _, sign, operand = _comparison(text)
            _check_operand(operand, sign)


def _one_of(word: str, known: Iterable[str], what: str) -> str:
    if word not in (words := list(known)):
        raise InvalidArgument(
            f"there is no {what} {word!r}{did_you_mean(str(word), words)}; there are {', '.join(words)}"
        )
    return word


def _instant_ms(time: Time, what: str, now_ms: Callable[[], int]) -> int:
    if isinstance(time, str):
        time = _parse_time(time.strip(), what)
    if not isinstance(time, datetime):
        return now_ms() - round(seconds(time, what) * 1000)
    if time.utcoffset() is None:
        raise InvalidArgument(f"{what} must have a time zone, unlike {time.isoformat(' ')}")
    return round(time.timestamp() * 1000)


def _parse_time(text: str, what: str) -> float | datetime:
    if (ago_s := duration_s(text)) is not None:
        return ago_s
    if not _UNIX_TIME.match(text):  # some of those would pass as a date without dashes
        with suppress(ValueError):
            time = datetime.fromisoformat(text)
            return time.replace(tzinfo=time.tzinfo or UTC)
    raise InvalidArgument(f"{what} is an age such as 2h or a time such as 2026-03-01T14:00Z, not {text!r:.60}")


def _error_pattern(error: object) -> str:
    if isinstance(error, type) and issubclass(error, BaseException):
        error = error.__name__
    if not isinstance(error, str):
        raise InvalidArgument(f"error is an exception class, its name or a message, not {error!r:.60}")
    return error.strip().lower()


def _predicate(condition: object) -> Callable[[Any], bool]:
    """Return the test of a result for a function, a value, or a text such as `<0` or `total.currency=EUR`."""
    if callable(condition):
        return cast("Callable[[Any], bool]", condition)
    if not isinstance(condition, str):
        return lambda result: bool(result == condition)
    if len(condition) > SEARCH_MAX:
        raise InvalidArgument(f"a condition on a result has at most {SEARCH_MAX} characters")
    path, sign, text = _comparison(condition)
    expected: object = text
    with suppress(ValueError, RecursionError):
        expected = json.loads(text, parse_constant=str)
    if sign in _OPERATORS and _number(expected) is None:
        raise InvalidArgument(f"{sign} compares a result with a number, not with {text!r:.60}")
    return lambda result: (value := _field(result, path)) is not _MISSING and _compares(value, sign, expected)


def _comparison(condition: str) -> tuple[str, str, str]:
    """Split a condition on a result into its field's path, its sign and its value."""
    path, sign, text = found.groups() if (found := _COMPARISON.fullmatch(condition)) else ("", "=", condition)
    return path, sign, text.strip()


def _check_operand(text: str, sign: str) -> None:
    """Check the value of a comparison. After `!=` a misread one would select every job, so that takes only a word."""
    with suppress(ValueError, RecursionError):
        json.loads(text)
        return
    if _WORD.fullmatch(text) or (sign == "=" and text and not _STRAY_SYNTAX.search(text)):
        return
    raise InvalidArgument(
        f"{text!r:.60} after {sign} is not one value: a condition on a result is one comparison with "
        'a word or with JSON, such as status!=paid, cents<1500 or reason="card declined"'
    )


def _field(value: Any, path: str) -> object:
    for key in filter(None, path.split(".")):
        fields: Any = {str(n): item for n, item in enumerate(value)} if value.__class__ in (list, tuple) else value
        value = fields.get(key, _MISSING) if fields.__class__ is dict else _MISSING
    return value


def _number(value: object) -> float | None:
    """Return a number, also that in a text: a Decimal is stored as one."""
    if isinstance(value, str):
        with suppress(ValueError):
            return int(value) if value.isdecimal() else float(value)
    return value if isinstance(value, int | float) and not isinstance(value, bool) else None


def _compares(value: object, sign: str, expected: object) -> bool:
    number, bound = _number(value), _number(expected)
    if sign in _OPERATORS:
        return number is not None and bound is not None and bool(_OPERATORS[sign](number, bound))
    if isinstance(expected, str):
        is_equal = not isinstance(value, dict | list) and fits(Term("result", expected.lower()), [str(value)])
    else:
        is_equal = number == bound and (bound is not None or value == expected)
    return is_equal == (sign == "=")
