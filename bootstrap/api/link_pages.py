"""The HTML that a person sees at a link. It has no scripts, and its forms post to its own address."""

from __future__ import annotations

from base64 import b64encode
from hashlib import sha256
from html import escape
from typing import TYPE_CHECKING, Final

from starlette.responses import HTMLResponse

from callboard.core.durable.events import REASON_MAX
from callboard.reads.approvals import PAGE_JOBS, detail_texts, key_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.reads.approvals import Approval

_STYLE: Final = (
    ":root{color-scheme:light dark;font:1.1rem/1.5 system-ui,sans-serif}"
    "main{max-width:32rem;margin:8vh auto;padding:0 1rem;overflow-wrap:anywhere}"
    "h1{font-size:1.6rem;line-height:1.2}h2{font-size:1.2rem}"
    "section{border-top:1px solid #8886;margin:1.2rem 0}"
    "dl{display:grid;grid-template-columns:fit-content(40%) 1fr;gap:.2rem 1rem}dt,small{opacity:.75}"
    "dd{margin:0;white-space:pre-wrap}"
    "textarea{display:block;box-sizing:border-box;width:100%;margin:.2rem 0 1rem;font:inherit}"
    "button{font:inherit;padding:.6rem 2.4rem;margin:0 .8rem .8rem 0;cursor:pointer}"
)
POLICY: Final = (
    f"default-src 'none'; style-src 'sha256-{b64encode(sha256(_STYLE.encode()).digest()).decode()}'; "
    "img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)


def page(
    title: str, text: str, status: int = 200, headers: Mapping[str, str] | None = None, *, forms: str = ""
) -> HTMLResponse:
    """Return a page. `forms` is HTML."""
    return HTMLResponse(
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="robots" content="noindex">'
        '<meta name="viewport" content="width=device-width,initial-scale=1"><link rel="icon" href="data:,">'
        f"<title>{escape(title)}</title><style>{_STYLE}</style>"
        f"<main><h1>{escape(title)}</h1><p>{escape(text)}</p>{forms}</main></html>",
        status,
        headers,
    )


def form(key: str = "") -> str:
    """Return the form with Yes and No, for an approval or else for the link's one event."""
    return (
        f'<form method="post"><input type="hidden" name="approval" value="{escape(key)}">'
        f'<label>Reason (optional)<textarea name="reason" rows="2" maxlength="{REASON_MAX}"></textarea></label>'
        '<button name="answer" value="yes">Yes</button><button name="answer" value="no">No</button></form>'
    )


def approval_forms(approvals: Sequence[Approval], masks: tuple[str, ...]) -> str:
    """Return each question with its details and its form."""
    more = len(approvals) - PAGE_JOBS
    footer = f"<p>{more:,} more follow after these.</p>" if more > 0 else ""
    return "".join(_section(one, masks) for one in approvals[:PAGE_JOBS]) + footer


def _section(approval: Approval, masks: tuple[str, ...]) -> str:
    details = "".join(
        f"<dt>{escape(name)}</dt><dd>{escape(text)}</dd>" for name, text in detail_texts(approval.details, masks)
    )
    until = "" if approval.expires_at is None else f", open until {approval.expires_at:%d %b %Y, %H:%M} UTC"
    return (
        f"<section><h2>{escape(approval.question or approval.summary)}</h2><dl>{details}</dl>"
        f"<p><small>Job {escape(approval.job_id)}{until}</small></p>{form(key_of(approval))}</section>"
    )
