"""The tags of a workflow on a sealed store. The rest of its body stays as it is: each leader has to read its steps."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import may_have_tags
from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.errors import CodecError

if TYPE_CHECKING:
    from callboard.core.storage.key_fingerprints import Sealing

_PLAIN: Final = "t"
_SEALED: Final = "T"
"""Their keys in a body."""
_WHAT: Final = "tags"


def seal_tags(sealing: Sealing, flow_id: str, body: bytes) -> bytes:
    """A workflow's body for the store. Raises CodecError, PayloadTooLarge."""
    if not (sealing.seals and may_have_tags(body)):
        return body
    found: dict[str, Any] = decode(body)
    if _PLAIN not in found:
        return body
    found[_SEALED] = sealing.seal(encode(found.pop(_PLAIN)), _WHAT, flow_id)
    return encode(found, what="a workflow", flat=True)


def open_tags(sealing: Sealing, flow_id: str, body: bytes) -> bytes:
    """The body as it was pushed; as it is stored, without tags, for who can't open them."""
    if encode(_SEALED) not in body:
        return body
    try:
        found: Any = decode(body)
        match found:
            case {"T": bytes(piece)}:
                tags = decode(sealing.open(piece, _WHAT, flow_id))
            case _:
                return body
    except CodecError:
        return body
    return encode({**found, _PLAIN: tags, _SEALED: None}, max_bytes=2 * FRAME_MAX_BYTES, flat=True)
