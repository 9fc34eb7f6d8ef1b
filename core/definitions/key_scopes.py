"""The check that a key made of a caller's arguments stays within the tenant and jobs of its token.

A key is read back by the most specific patterns that fit it. That depends on its text alone, so no two tenants own the
same key, and stored keys need no change. `docs/internals/integrations.md` has the reasons.
"""

from __future__ import annotations

import re
from datetime import date, datetime
from enum import EnumType
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NamedTuple, get_args, get_origin
from uuid import UUID

from callboard.core.checks import NAME_MAX
from callboard.core.definitions.argument_keys import DIGEST_DIGITS, fill, split_pattern

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.grants import ApiToken

Kind = Literal["serial", "limit", "unique", "debounce", "replace", "tags"]
UNIQUE_KINDS: Final = ("unique", "debounce", "replace")
_MIN_CHARS: Final[dict[type, int]] = {int: 1, date: 10, datetime: 19, UUID: 36}
"""The shortest text of types that have a fixed form. Separators within that length are a part of the value."""
_DIGEST: Final = re.compile(rf"(?:#| ~job )[0-9a-f]{{{DIGEST_DIGITS}}}\Z")
"""The end of a shortened, scoped or debounced key."""


class KeyPattern(NamedTuple):
    """One key or tag of a job's definition.

    Attributes:
        literals: The text before, between and after the arguments.
        names: The arguments.
        min_chars: The shortest length of each argument; 0 for free text.
        free: The positions of the arguments that take any text.
        tenant: The pattern of the job's tenant, if this one has all its arguments and is not shared.
        shared: The application means tenants and jobs to share these keys.
    """

    job: str
    kind: Kind
    text: str
    literals: tuple[str, ...]
    names: tuple[str, ...]
    min_chars: tuple[int, ...]
    free: tuple[int, ...]
    tenant: str | None
    shared: bool

    @property
    def specificity(self) -> int:
        """The number of its literal characters."""
        return sum(map(len, self.literals))

    def is_ambiguous(self, key: str) -> bool:
        """Return whether the arguments of two tenants can make this key."""
        readings = (self.parse(key, longest) for longest in (None, *self.free))
        return len({fill(self.tenant or "", words) for words in readings if words is not None}) > 1

    def parse(self, key: str, longest: int | None = None) -> dict[str, str] | None:
        """Return the arguments that make this key, or None. It takes linear time.

        The argument at position `longest`, by default the tenant, gets as much of the key as it can.
        """
        if not self.names:
            return {} if key == self.literals[0] else None
        if not (key.startswith(self.literals[0]) and key.endswith(self.literals[-1])):
            return None
        of_tenant = split_pattern(self.tenant or "")[1]
        if longest is None:
            longest = min(
                range(len(self.names)), key=lambda at: (self.min_chars[at] > 0, self.names[at] not in of_tenant)
            )
        start, end, words = len(self.literals[0]), len(key) - len(self.literals[-1]), dict[str, str]()
        for at in range(longest):
            if (found := key.find(self.literals[at + 1], start + self.min_chars[at], end)) < 0:
                return None
            words[self.names[at]], start = key[start:found], found + len(self.literals[at + 1])
        for at in range(len(self.names) - 1, longest, -1):
            if (found := key.rfind(self.literals[at], start, max(0, end - self.min_chars[at]))) < 0:
                return None
            words[self.names[at]], end = key[found + len(self.literals[at]) : end], found
        return {**words, self.names[longest]: key[start:end]} if start <= end else None


def patterns_of(definition: JobDefinition, shared_keys: Collection[str]) -> list[KeyPattern]:
    """Return the keys and tags of a job. Those listed in `shared_keys` count as shared."""
    options = definition.options
    tenant = None if options.tenant is None else options.tenant.name
    of_tenant = set(split_pattern(tenant or "")[1])

    def pattern(kind: Kind, text: str) -> KeyPattern:
        literals, names = split_pattern(text)
        types = [_bare(definition.annotations.types.get(name)) for name in names]
        is_choice = kind in ("limit", "tags") and all(map(_is_choice, types))
        shared = not names or is_choice or set(names) < of_tenant or text in shared_keys
        min_chars = tuple(_MIN_CHARS.get(one, 0) if isinstance(one, type) else 0 for one in types)
        return KeyPattern(
            definition.name,
            kind,
            text,
            literals,
            names,
            min_chars,
            tuple(at for at, one in enumerate(types) if not (min_chars[at] or _is_choice(one))),
            tenant if of_tenant <= set(names) and names and text not in shared_keys else None,
            shared,
        )

    found = [pattern("limit", one) for one in options.limit or ()]
    found += [pattern("tags", one) for one in options.tags or ()]
    if options.serial is not None:
        found.append(pattern("serial", options.serial))
    if options.unique is not None:
        unique = options.unique
        found.append(pattern("replace" if unique.replace else "debounce" if unique.debounce else "unique", unique.key))
    return found


def _bare(annotation: Any) -> Any:
    return get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation


def _is_choice(annotation: Any) -> bool:
    return annotation is bool or isinstance(annotation, EnumType) or get_origin(annotation) is Literal


def owns_key(token: ApiToken, own: KeyPattern, key: str, patterns: Iterable[KeyPattern]) -> bool:
    """Return whether a token may use the key that `own` has made, given the patterns of all jobs."""
    if own.kind == "tags":
        return own.shared or owns_tag(token, key, patterns)
    if own.shared:  # to share such a key would be to replace another tenant's job
        return own.kind not in ("debounce", "replace") or token.tenant is None
    # A limit without the tenant protects a common resource. It holds no data, and tenants take turns under it.
    lacks_tenant = own.tenant is None and own.kind != "limit"
    if _DIGEST.search(key) or (token.tenant is not None and (lacks_tenant or own.parse(key) is None)):
        return False
    competing = [own] if own.kind == "debounce" else [one for one in patterns if one.kind == own.kind]
    for pattern, tenant in _best_matches(key, competing):
        if pattern.literals == own.literals:  # jobs share a pattern on purpose
            is_own = tenant is None or token.tenant in (None, tenant)
        else:
            is_own = token.covers(pattern.job, tenant)
        # The application may push an ambiguous key for the other tenant.
        if not is_own or (token.tenant is not None and pattern.is_ambiguous(key)):
            return False
    return True


def refusal_reason(token: ApiToken, own: KeyPattern) -> str:
    """Return the cause and remedy for a key that is not the token's own."""
    if token.tenant is not None and own.tenant is None and own.kind == "serial":
        cause = "does not name the tenant, so it could be another tenant's: add the argument of its tenant= to it"
    else:
        cause = (
            "could be another tenant's or job's with these arguments: keep its separators and other keys' "
            f"prefixes out of {', '.join(own.names)}"
        )
    return (
        f"{own.kind}={own.text!r} {cause}; if it is meant to be shared, list the pattern in the server's "
        "shared_keys (--shared-key)"
    )


def owns_tag(token: ApiToken, tag: str, patterns: Iterable[KeyPattern]) -> bool:
    """Return False if the tag would list the job among another tenant's."""
    matches = _best_matches(tag, (one for one in patterns if one.kind == "tags"))
    return token.tenant is None or (
        not _DIGEST.search(tag) and all(tenant in (None, token.tenant) for _, tenant in matches)
    )


def _best_matches(key: str, patterns: Iterable[KeyPattern]) -> list[tuple[KeyPattern, str | None]]:
    """Return the most specific patterns that fit, each with the tenant that it reads in the key."""
    matches = [
        (one, None if one.tenant is None else fill(one.tenant, words))
        for one in patterns
        if (words := one.parse(key)) is not None
    ]
    most = max((one.specificity for one, _ in matches), default=0)
    return [(one, tenant) for one, tenant in matches if one.specificity == most]


def scoped_key(key: str, token: ApiToken) -> str:
    """Return a variant of a stored unique key that only tokens of this tenant get."""
    # No text encodes to 0xff, so this is not the digest of a shortened key.
    digest = sha256(b"\xff".join([(token.tenant or "").encode(), key.encode()])).hexdigest()[:DIGEST_DIGITS]
    return f"{key[: NAME_MAX - DIGEST_DIGITS - 1]}#{digest}"
