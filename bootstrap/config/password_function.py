"""CALLBOARD_PASSWORD_FUNCTION: the function that it names, and the addresses that get its passwords."""

from __future__ import annotations

import inspect
import re
import sys
from pathlib import Path
from typing import Final

from callboard.backends.job_secrets import variable
from callboard.backends.passwords import PasswordFunction, account_of, function_of, register
from callboard.config.addresses import SERVICES, has_secret
from callboard.config.environment_keys import PASSWORD_FUNCTION, STORE_ADDRESS, text_of_environment
from callboard.core.errors import InvalidArgument

_NAME: Final = re.compile(r"\w{1,100}(?:\.\w{1,100})*[:.]\w{1,100}(?:\.\w{1,100})*")


def find_password_function(address: str, *, is_store: bool = True) -> None:
    """Use the variable's function for the store that the settings name or, if none, for a store without a password.

    Raises:
        InvalidArgument: The function can't be imported.
    """
    if not (name := text_of_environment(PASSWORD_FUNCTION)):
        return
    from callboard.config.local_defaults import named_store  # noqa: PLC0415 - loaded when used

    if named := named_store():
        is_meant = account_of(named) == account_of(address)
    else:
        is_meant = is_store and not _has_password(address)
    if is_meant:
        use_password_function(address, name)


def _has_password(address: str) -> bool:
    """Like `has_secret`, but a lone name before the @ is a user on Redis too."""
    return has_secret(f"postgresql://{address.partition('://')[2]}")


def use_password_function(address: str, name: str) -> None:
    """Import a function by its name, for an address that is on a server. Raises InvalidArgument."""
    if SERVICES.get(address.partition(":")[0]) in {"postgresql", "mariadb", "redis"}:
        known = function_of(address)
        if known is None or known.name != name:
            register(address, _imported(name))


def password_variables(address: str) -> dict[str, str]:
    """Return the variables by which a subprocess finds a function that a framework has chosen for its store."""
    function = function_of(address)
    if function is None or variable(PASSWORD_FUNCTION):
        return {}
    return {PASSWORD_FUNCTION: function.name, STORE_ADDRESS: address}


def _imported(name: str) -> PasswordFunction:
    from pkgutil import resolve_name  # noqa: PLC0415 - loaded when used

    if not _NAME.fullmatch(name):  # not shown: it may be the password itself
        raise InvalidArgument(f"{PASSWORD_FUNCTION} must name a module and its function, such as myapp.db:token")
    if (here := str(Path.cwd())) not in sys.path:  # as for --app
        sys.path.append(here)
    try:
        function = resolve_name(name)
    except Exception as error:
        if ":" not in name and isinstance(error, ModuleNotFoundError) and error.name == name.partition(".")[0]:
            raise InvalidArgument(  # not shown either: a password with dots looks like this
                f"{PASSWORD_FUNCTION} must name a module and its function, such as myapp.db:token, "
                "and no module has the name before its first dot"
            ) from None
        raise InvalidArgument(
            f"{PASSWORD_FUNCTION}: {name} can't be imported: {type(error).__name__}: {error}", cause=error
        ) from error
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise InvalidArgument(f"{PASSWORD_FUNCTION}: {name} must be a function without arguments, and not async")
    return PasswordFunction(name, function)
