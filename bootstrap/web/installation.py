"""The dashboard's name and colour, so that nobody mistakes production for staging."""

from __future__ import annotations

from typing import Final, NamedTuple

from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption

NAME_MAX: Final = 40
COLOURS: Final = ("green", "red", "amber", "blue", "violet", "grey")
"""Each colour has shades in the style sheet that keep the header's text legible, and an icon in `static/`."""


class Installation(NamedTuple):
    """The name and colour in each page's header. The name may be empty."""

    name: str = ""
    colour: str = COLOURS[0]

    @property
    def icon(self) -> str:
        """The favicon's file name."""
        return "pin.svg" if self.colour == COLOURS[0] else f"pin-{self.colour}.svg"


UNNAMED: Final = Installation()


def installation_of(name: str | None, colour: str | None) -> Installation:
    """Validate the settings, using defaults for None.

    Raises:
        UsageError: The name is too long or not printable, or the colour is unknown.
    """
    name, colour = (name or "").strip(), colour or UNNAMED.colour
    if len(name) > NAME_MAX or not name.isprintable():
        raise InvalidArgument(f"the installation's name is one line of {NAME_MAX} characters at most, such as "
                              f"production, not {name[:100]!r}")
    if colour not in COLOURS:
        raise UnknownOption(f"the dashboard has no colour {colour!r}{did_you_mean(colour, COLOURS)}; use "
                            f"{', '.join(COLOURS)}")
    return Installation(name, colour)
