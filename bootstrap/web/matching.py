"""What an operator typed, and whether a job is what he looks for."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from callboard.core.definitions.argument_keys import stored_tag
from callboard.core.monitoring.search import Term, fits, pairs_of, terms_of
from callboard.reads.jobs import view_of
from callboard.web.job_texts import value_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext

_TEXT_MAX: Final = 2_000
_TAGS_MAX: Final = 4
"""Terms that are looked up in the index."""


@dataclass(frozen=True, slots=True)
class Query:
    """What was typed.

    Attributes:
        state: of the jobs; empty: any.
        terms: what else must be true of them.
        as_tags: each term as the tag that a job would store, in small letters; a long one is shortened as at the push.
    """

    text: str
    state: str
    queue: str | None
    terms: tuple[Term, ...]
    as_tags: Mapping[Term, str] = field(compare=False)

    @classmethod
    def of(cls, text: str) -> Query:
        """Its parts. A state that is none of ours matches nothing."""
        terms = terms_of(text)
        named: Mapping[str, str] = {term.key: term.pattern for term in terms}
        queue = next((word.partition(":")[2] for word in text.split() if word.startswith("queue:")), "")
        whole = queue and "*" not in queue and '"' not in queue
        rest = tuple(term for term in terms if term.key != "state" and not (whole and term.key == "queue"))
        as_tags = {term: _as_tag(*pair) for term, pair in zip(terms, pairs_of(text), strict=True)}
        return cls(text.strip(), named.get("state", ""), queue if whole else None, rest, as_tags)

    @property
    def searches(self) -> bool:
        """Whether jobs have to be looked at: no counter says how many match."""
        return bool(self.terms) or not self.state

    @property
    def tags(self) -> list[str]:
        """Its terms as tags, those that are said to be first: `customer:4711` may be one, and so may any word."""
        terms = sorted(self.terms, key=lambda term: term.key != "tag")
        return [tag for term in terms if (tag := self.as_tags[term]) and "*" not in tag][:_TAGS_MAX]

    def matches(self, look: PageContext, job: JobRecord) -> bool:
        """Whether its terms are true of the job. Nobody finds one by what he does not see, or he could guess that."""
        if not self.terms:
            return True
        sees = look.person.sees
        texts = _texts(look.shown(job) if sees else job, sees=sees)
        return all(_is_so(term, self.as_tags[term], texts) for term in self.terms)


def _as_tag(key: str, value: str) -> str:
    tag = value if key in {"", "tag"} else f"{key}:{value}"
    return (tag if "*" in tag else stored_tag(tag)).lower()


def _is_so(term: Term, tag: str, texts: Mapping[str, tuple[str, ...]]) -> bool:
    among = texts.get(term.key, ()) if term.key else [text for one in texts.values() for text in one]
    return fits(term, among) or fits(Term("tag", tag), texts["tag"])


def _texts(job: JobRecord, *, sees: bool) -> dict[str, tuple[str, ...]]:
    """What is said of a job, by the keys that can be typed; an argument may have the name of one of ours."""
    view = view_of(job)
    known = {"id": (view.id,), "name": (view.name,), "queue": (view.queue,), "tag": view.tags,
             "node": (view.node or "",), "error": (view.error_kind, view.error[:_TEXT_MAX] if sees else "")}
    for name, value in view.arguments.items() if sees else ():
        known[name] = (*known.get(name, ()), _text(value))
    return known


def _text(value: Any) -> str:
    return value[:_TEXT_MAX] if isinstance(value, str) else value_text(value, _TEXT_MAX)
