"""Which installation a board shows, so that nobody takes production for staging."""

from __future__ import annotations

from typing import Final, NamedTuple

from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption

NAME_MAX: Final = 40
COLOURS: Final = ("green", "red", "amber", "blue", "violet", "grey")
"""The style sheet has each, in shades on which the rail's text can be read; `static/` has an icon for each."""


class Installation(NamedTuple):
    """What stands at the top of each page.

    Attributes:
        name: empty: it has none.
    """

    name: str = ""
    colour: str = COLOURS[0]

    @property
    def icon(self) -> str:
        """The file that a browser shows in its tab."""
        return "pin.svg" if self.colour == COLOURS[0] else f"pin-{self.colour}.svg"


UNNAMED: Final = Installation()


def installation_of(name: str | None, colour: str | None) -> Installation:
    """By what somebody said; None: he said nothing.

    Raises:
        UsageError: Raised when the name is no short line, or there is no such colour.
    """
    name, colour = (name or "").strip(), colour or UNNAMED.colour
    if len(name) > NAME_MAX or not name.isprintable():
        raise InvalidArgument(f"the installation's name is one line of {NAME_MAX} characters at most, such as "
                              f"production, not {name[:100]!r}")
    if colour not in COLOURS:
        raise UnknownOption(f"the board has no colour {colour!r}{did_you_mean(colour, COLOURS)}; use "
                            f"{', '.join(COLOURS)}")
    return Installation(name, colour)
