"""What an operator typed, and whether a job is what he looks for."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from callboard.core.defining.options import TAG_MAX
from callboard.core.watching.search import Term, fits, terms_of
from callboard.jobviews import view_of
from callboard.web.jobtexts import value_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord
    from callboard.web.look import Look

_TEXT_MAX: Final = 2_000
_TAGS_MAX: Final = 4
"""Terms that are looked up in the index."""


@dataclass(frozen=True, slots=True)
class Query:
    """What was typed.

    Attributes:
        state: of the jobs; empty: any.
        terms: what else must be true of them.
    """

    text: str
    state: str
    queue: str | None
    terms: tuple[Term, ...]

    @classmethod
    def of(cls, text: str) -> Query:
        """Its parts. A state that is none of ours matches nothing."""
        terms = terms_of(text)
        named: Mapping[str, str] = {term.key: term.pattern for term in terms}
        queue = next((word.partition(":")[2] for word in text.split() if word.startswith("queue:")), "")
        whole = queue and "*" not in queue and '"' not in queue
        rest = tuple(term for term in terms if term.key != "state" and not (whole and term.key == "queue"))
        return cls(text.strip(), named.get("state", ""), queue if whole else None, rest)

    @property
    def searches(self) -> bool:
        """Whether jobs have to be looked at: no counter says how many match."""
        return bool(self.terms) or not self.state

    @property
    def tags(self) -> list[str]:
        """Its terms as tags, those that are said to be first: `customer:4711` may be one, and so may any word."""
        terms = sorted(self.terms, key=lambda term: term.key != "tag")
        return [tag for tag in map(_as_tag, terms) if 0 < len(tag) <= TAG_MAX and "*" not in tag][:_TAGS_MAX]

    def matches(self, look: Look, job: JobRecord) -> bool:
        """Whether its terms are true of the job. Nobody finds one by what he does not see, or he could guess that."""
        if not self.terms:
            return True
        sees = look.person.sees
        texts = _texts(look.shown(job) if sees else job, sees=sees)
        return all(_is_so(term, texts) for term in self.terms)


def _as_tag(term: Term) -> str:
    return term.pattern if term.key in {"", "tag"} else f"{term.key.lower()}:{term.pattern}"


def _is_so(term: Term, texts: Mapping[str, tuple[str, ...]]) -> bool:
    if not term.key:
        return fits(term, [text for one in texts.values() for text in one])
    return fits(term, texts.get(term.key, ())) or fits(Term("tag", _as_tag(term)), texts["tag"])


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
