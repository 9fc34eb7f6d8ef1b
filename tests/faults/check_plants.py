"""A program that plants each of `plants.py` in a fork, and fails if one no longer fits the code."""

import gc
import inspect
import multiprocessing
import sys

from planting import check_fits, private_names
from plants import PLANTS


def check(plant, before):
    plant()
    for owner, attributes in before.items():
        for name, value in vars(owner).items():
            if name in attributes:
                if value is not attributes[name]:
                    check_fits(attributes[name], value)
            elif not inspect.ismodule(value):
                # An assignment to a name that is gone succeeds, and plants nothing.
                inherited = any(hasattr(base, name) for base in getattr(owner, "__bases__", ()))
                assert inherited, f"{plant.__name__} no longer fits: {owner.__name__} has no {name}"


def main():
    modules = [module for name, module in sys.modules.items() if name.startswith("callboard.")]
    classes = [value for module in modules for value in vars(module).values() if inspect.isclass(value)]
    before = {owner: dict(vars(owner)) for owner in {*modules, *classes}}
    gc.freeze()
    private_names()  # once, not in each fork
    stale = []
    for name, plant in PLANTS.items():
        fork = multiprocessing.get_context("fork").Process(target=check, args=(plant, before))
        fork.start()
        fork.join()
        if fork.exitcode:
            stale.append(name)
    return ", ".join(stale) or 0


if __name__ == "__main__":
    sys.exit(main())
