"""The page on which a person answers an event with yes or no."""

from __future__ import annotations

from base64 import b64encode
from hashlib import sha256
from html import escape
from typing import TYPE_CHECKING, Final

from starlette.responses import HTMLResponse

if TYPE_CHECKING:
    from collections.abc import Mapping

_STYLE: Final = (":root{color-scheme:light dark;font:1.1rem/1.5 system-ui,sans-serif}"
                 "main{max-width:28rem;margin:15vh auto;padding:0 1rem;overflow-wrap:anywhere}"
                 "button{font:inherit;padding:.6rem 2.4rem;margin:0 .8rem .8rem 0;cursor:pointer}")
POLICY: Final = (f"default-src 'none'; style-src 'sha256-{b64encode(sha256(_STYLE.encode()).digest()).decode()}'; "
                 "img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
_FORM: Final = ('<form method="post"><button name="answer" value="yes">Yes</button>'
                '<button name="answer" value="no">No</button></form>')


def page(title: str, text: str, status: int = 200, headers: Mapping[str, str] | None = None, *,
         asks: bool = False) -> HTMLResponse:
    """Return a page without scripts. With `asks` it has the two buttons, which post to its own address."""
    return HTMLResponse(
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="robots" content="noindex">'
        '<meta name="viewport" content="width=device-width,initial-scale=1"><link rel="icon" href="data:,">'
        f"<title>{escape(title)}</title><style>{_STYLE}</style>"
        f"<main><h1>{escape(title)}</h1><p>{escape(text)}</p>{_FORM if asks else ''}</main></html>", status, headers)
