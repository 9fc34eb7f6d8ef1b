"""Key patterns such as `limit="account:{customer}"`, for `limit`, `unique`, `tenant`, `serial` and `tags`.

Only keys in a job's definition are patterns. Keys given with a push are literal; see `refuse_placeholders`. Patterns
are filled from the serialised arguments, so a push by name yields the same keys as one with the job's code.
"""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from string import Formatter
from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import encode_body, read_body
from callboard.core.checks import NAME_MAX, did_you_mean
from callboard.core.definitions.options import TAG_MAX, JobOptions, keys_in, tags_of
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.storage.key_spec import COST_MAX, KEY_MAX, keys_of, merge_costs
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    import inspect
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.body import Body
    from callboard.core.definitions.definition import JobDefinition

DIGEST_DIGITS: Final = 24
_PLACEHOLDER_START: Final = re.compile(r"\{\s*[\w}]")


@lru_cache(maxsize=4_096)
def _parts(pattern: str) -> tuple[tuple[str, str | None], ...]:
    """Split a pattern into pairs of literal text and the argument name after it. Raises InvalidArgument."""
    remedy = "braces hold the name of an argument and nothing else; for a brace itself write two"
    try:
        found = list(Formatter().parse(pattern))
    except ValueError as error:
        raise InvalidArgument(f"the key {pattern!r} can't be read: {remedy}", cause=error) from error
    if any(name is not None and (not name.isidentifier() or form or turn) for _, name, form, turn in found):
        raise InvalidArgument(f"the key {pattern!r} can't be read: {remedy}")
    return tuple((text, name) for text, name, _, _ in found)


@lru_cache(maxsize=4_096)
def split_pattern(pattern: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the text before, between and after a pattern's arguments, and their names."""
    literals, names = [""], list[str]()
    for text, name in _parts(pattern):
        literals[-1] += text
        if name is not None:
            names.append(name)
            literals.append("")
    return tuple(literals), tuple(names)


def _names(options: JobOptions) -> dict[str, str]:
    """Map each argument that the patterns use to one pattern that uses it. A cost may use "argument.field"."""
    if not options.costs:
        return {name: key for key in keys_in(options) for _, name in _parts(key) if name is not None}
    return _names(replace(options, costs=None)) | {
        cost[1:-1]: cost for _, cost in options.costs if isinstance(cost, str)
    }


def _value_at(job: str, arguments: Mapping[str, Any], path: str) -> object:
    """Return a serialised argument, or its field. Raises InvalidArgument."""
    value: Any = arguments
    for name in path.split("."):
        try:
            value = value[name]
        except KeyError, TypeError:
            raise InvalidArgument(
                f"job {job!r}: its cost is made of {path}, and that argument is sent without a field {name}", job=job
            ) from None
    return value


def _parameters(definition: JobDefinition) -> Mapping[str, inspect.Parameter]:
    """Return the parameters that a pattern may name. A Django task also has those of its function."""
    own, calls = definition.signature.parameters, definition.calls
    if calls is None:
        return own
    return {**dict(list(signature_of(calls.function).parameters.items())[calls.supplied :]), **own}


def _by_name(body: Body, positional: Sequence[str]) -> Body:
    """Add the arguments that a Django task has in `args` and `kwargs`, under their parameters' names."""
    arguments: Any = body.arguments
    match arguments:
        case {"args": list(args), "kwargs": dict(kwargs), **others} if not others:
            return body._replace(arguments={**dict(zip(positional, args, strict=False)), **kwargs, **body.arguments})
        case _:
            return body


def _each(
    options: JobOptions,
    of_limit: Callable[[str], str],
    of_unique: Callable[[str], str],
    of_name: Callable[[str], str],
    of_tag: Callable[[str], str],
) -> JobOptions:
    """Return the options with each key transformed by the function for its kind."""
    limit, unique, tenant = options.limit, options.unique, options.tenant
    return replace(
        options,
        limit=None if limit is None else keys_of([of_limit(one) for one in limit]),
        costs=options.costs and tuple((of_limit(key), cost) for key, cost in options.costs),
        unique=None if unique is None else replace(unique, key=of_unique(unique.key)),
        tenant=None if tenant is None else replace(tenant, name=of_name(tenant.name)),
        serial=None if options.serial is None else of_name(options.serial),
        tags=None if options.tags is None else tags_of([of_tag(one) for one in options.tags]),
    )


def with_patterns(definition: JobDefinition) -> JobDefinition:
    """Return the definition with its keys as patterns. One whose braces can't be placeholders, as in JSON, is literal.

    Raises:
        InvalidJob: Any other key has something in braces that is not the name of an argument.
    """

    def pattern(key: str) -> str:
        return key if _PLACEHOLDER_START.search(key) else key.replace("{", "{{").replace("}", "}}")

    definition = definition._replace(options=_each(definition.options, pattern, pattern, pattern, pattern))
    known = [
        one.name for one in _parameters(definition).values() if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
    ]
    try:
        names = _names(definition.options)
    except InvalidArgument as error:
        raise InvalidJob(f"job {definition.name!r}: {error.message}", cause=error) from error
    for path, key in names.items():
        if (name := path.partition(".")[0]) not in known:
            raise InvalidJob(
                f"job {definition.name!r}: the key {key!r} names {name}, which is not an argument of it"
                f"{did_you_mean(name, known)}; it takes {', '.join(known) or 'none'}. For a brace itself "
                "write two"
            )
    return definition


def key_defaults(definition: JobDefinition) -> dict[str, str]:
    """Return the text that patterns use for each argument that a push may omit."""
    found: dict[str, str] = {}
    for path in _names(definition.options):
        name = path.partition(".")[0]
        parameter = _parameters(definition)[name]
        if parameter.default is not parameter.empty:
            with suppress(InvalidArgument):  # unusable in a key: a push that omits it gets an error
                sent = read_body(encode_body(definition.name, {name: parameter.default}, {}, definition.annotations))
                found[path] = _word(definition.name, path, _value_at(definition.name, sent.arguments, path))
    return found


def filled(
    job: str, patterns: JobOptions, body: Body, defaults: Mapping[str, str], positional: Sequence[str] = ()
) -> JobOptions:
    """Fill in one job's keys. `patterns` must hold nothing but patterns. `positional` is the definition's.

    Raises:
        InvalidArgument: An argument is not known at push time, or can't be used in a key.
    """
    words = key_words(job, patterns, body, defaults, positional)

    def key_of(pattern: str, most: int, barred: str = "") -> str:
        key = fill(pattern, words)
        if not key:
            raise InvalidArgument(f"job {job!r}: its key {pattern!r} would be empty with these arguments", job=job)
        return _fitted(key, most, barred)

    def cost_of(pattern: int | str) -> int:
        cost = words[pattern[1:-1]] if isinstance(pattern, str) else str(pattern)
        if not (cost.isdecimal() and len(cost) <= len(str(COST_MAX)) and int(cost) <= COST_MAX):
            raise InvalidArgument(
                f"job {job!r}: its cost {pattern} must be an integer from 0 to {COST_MAX:,}, not {quoted(cost)}",
                job=job,
            )
        return int(cost)

    options = _each(
        patterns,
        lambda one: key_of(one, KEY_MAX, "*"),
        lambda one: key_of(one, NAME_MAX),
        lambda one: key_of(one, KEY_MAX),
        lambda one: key_of(one, TAG_MAX),
    )
    if not options.costs:
        return options
    return replace(options, costs=merge_costs((key, cost_of(cost)) for key, cost in options.costs) or None)


def key_words(
    job: str, patterns: JobOptions, body: Body, defaults: Mapping[str, str], positional: Sequence[str] = ()
) -> dict[str, str]:
    """Return the text of each argument that the patterns use. Raises as `filled`."""
    body, words = _by_name(body, positional), dict[str, str]()
    for path, key in _names(patterns).items():
        name = path.partition(".")[0]
        is_cost = patterns.costs and key in dict(patterns.costs).values()
        what = "cost" if is_cost else "tag" if key in (patterns.tags or ()) else "key"
        if name in body.inputs:
            raise InvalidArgument(
                f"job {job!r}: its {what} {key!r} is made at the push, and {name} is the result of a "
                f"step, which comes later: give this step a {what} of its own",
                job=job,
            )
        if name not in body.arguments and path not in defaults:
            raise InvalidArgument(f"job {job!r}: its {what} {key!r} is made of {name}: give that at the push", job=job)
        is_given = name in body.arguments
        words[path] = _word(job, path, _value_at(job, body.arguments, path), what) if is_given else defaults[path]
    return words


def tenant_serial_words(definition: JobDefinition, body: Body, tenant: str) -> list[str]:
    """Return the arguments that a job's serial key was made of, if its tenant is among them; else none."""
    pattern, tenant_option = definition.options.serial or "", definition.options.tenant
    omits = not body.arguments.keys() >= set(split_pattern(pattern)[1])
    try:
        words = key_words(definition.name, JobOptions(serial=pattern), body, key_defaults(definition) if omits else {})
    except InvalidArgument:  # the push gave the key itself
        return []
    of_tenant = () if tenant_option is None else split_pattern(tenant_option.name)[1]
    has_tenant = tenant in words.values() or (bool(of_tenant) and words.keys() >= set(of_tenant))
    is_filled = _fitted(fill(pattern, words), KEY_MAX, "") == body.options.get("serial")
    return list(words.values()) if has_tenant and is_filled else []


def fill(pattern: str, words: Mapping[str, str]) -> str:
    """Return a pattern's key at its full length."""
    return "".join(text if name is None else text + words[name] for text, name in _parts(pattern))


def _word(job: str, name: str, value: object, what: str = "key") -> str:
    if isinstance(value, datetime):
        return value.isoformat()
    if value is None or isinstance(value, (str, int, float)):
        return str(value)
    raise InvalidArgument(
        f"job {job!r}: a {what} is made of {name}, which is sent as {type(value).__name__}: name "
        "an argument that is a text, a number or a time",
        job=job,
    )


def stored_tag(tag: str) -> str:
    """Return a tag as it is stored when it comes from a pattern: a long or unprintable one ends with a digest."""
    return _fitted(tag, TAG_MAX, "")


def _fitted(key: str, most: int, barred: str) -> str:
    """Make a valid key from untrusted text. An invalid one keeps its start, for key prefixes, and gains a digest."""
    if len(key) <= most and key.isprintable() and not (barred and barred in key):
        return key
    head = "".join(one if one.isprintable() and one != barred else "_" for one in key[: most - DIGEST_DIGITS - 1])
    return f"{head}#{hashlib.sha256(key.encode('utf-8', 'surrogatepass')).hexdigest()[:DIGEST_DIGITS]}"
