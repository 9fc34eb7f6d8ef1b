"""`callboard service`: a node that Windows starts with the machine."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

import click

from callboard.backends.system.services import services
from callboard.cli.main import SubGroup
from callboard.cli.options import EXIT_CODES
from callboard.cli.output import echo
from callboard.config.files import OWN_FILE, read_settings
from callboard.config.sources import SETTINGS
from callboard.core.errors import InvalidArgument, UsageError
from callboard.core.text.printable import printable

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


def _checked(_ctx: click.Context, _option: click.Parameter, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise InvalidArgument(f"--name {name!r}: use up to 64 letters, digits, and . _ - after the first")
    return name


_name_option: Final = click.option(
    "--name", default="callboard", show_default=True, metavar="NAME", callback=_checked, help="The service's name."
)


@click.group("service", cls=SubGroup, epilog=EXIT_CODES)
def service() -> None:
    """Run a node as a Windows service. It needs an administrator's terminal.

    \b
      callboard service install
      callboard service remove
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is


@service.command("install", epilog=EXIT_CODES)
@_name_option
def install(name: str) -> None:
    """Install a service that runs `callboard node` in this folder, under your account, at boot.

    \b
      callboard service install

    The node has the settings of the folder's callboard.toml, and logs to NAME.log there. Stopping the service stops the
    node as Ctrl-C does.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    here, folder = services(), Path.cwd()
    if not read_settings(folder, SETTINGS).values.get("app"):
        raise UsageError(
            f"a service has neither your flags nor this terminal's variables: name the app in {OWN_FILE}, "
            'as app = ["jobs"]; `callboard init` writes that file'
        )
    log = folder / f"{name}.log"
    account = here.install(name, folder, log, [sys.executable, "-m", "callboard.runtime.watched"])
    echo(printable(f"The service {name} runs a node in {folder}, as {account}, and logs to {log.name}."))
    echo("Next:")
    echo(f"  services.msc  # {name} (callboard node), Properties, Log On: give it your password")
    echo(f"  sc.exe start {name}")


@service.command("remove", epilog=EXIT_CODES)
@_name_option
def remove(name: str) -> None:
    """Stop the service, and remove it. Running jobs get the grace period to finish.

    \b
      callboard service remove
    """  # noqa: D301 - as above
    services().remove(name)
    echo(f"The service {name} is removed as soon as its node has stopped.")
