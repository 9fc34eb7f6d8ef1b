"""Registration of `callboard://` with kombu.

kombu has no entry point for transports, but it loads those of `kombu.serializers` when it is imported. This module is
one, so programs without kombu never see it.
"""

from typing import Final

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.setdefault("callboard", "callboard.celery_broker.transport:Transport")

NO_SERIALIZER: Final = (None, None, "application/x-callboard-none")
"""The entry point's value. Without an encoder and a decoder, nothing can use it."""
