"""The mask over secrets in the output of commands, and `--reveal`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import click

from callboard.cli.options import client_of
from callboard.cli.output import hint
from callboard.config.sources import Config
from callboard.core.monitoring.previews import patterns_with
from callboard.core.text.printable import printable
from callboard.reads.masks import Masks, NodeNames

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.definitions.job_spec import JobSpec

_MASKS: Final = "callboard.masks"
"""The key of a command's `Masks` in click's context."""


def _reveal(context: click.Context, _parameter: click.Parameter, is_given: bool) -> None:  # noqa: FBT001 - click's callback
    if is_given:
        context.meta[_MASKS] = Masks(())


reveal_option: Final = click.option(
    "--reveal", is_flag=True, expose_value=False, callback=_reveal, help="Show passwords, tokens and other secrets."
)


def masked_hints() -> Callable[[str], None]:
    """Return a function that prints a job's words to standard error, also in threads that lack click's context."""
    mask = masks()
    return lambda text: hint(printable(mask.text(text)))


def masks() -> Masks:
    """Return the mask of the running command. All that it prints of a job's data goes through it."""
    context = click.get_current_context()
    if _MASKS not in context.meta:
        config = Config({name: context.params.get(name) for name in ("store", "cluster")})

        def ask_nodes(task: str) -> JobSpec:
            return client_of(config).job_spec(task)

        context.meta[_MASKS] = Masks(patterns_with(config.get("web_masks") or ()), partial(NodeNames().get, ask_nodes))
    found: Masks = context.meta[_MASKS]
    return found
