"""An order that is refunded if it is out of stock, and not because of a mistake in the code."""

from __future__ import annotations

import callboard

STOCK = {"tea": 5, "coffee": 0}


class OutOfStock(callboard.PermanentError):
    """The order can't be shipped, now or at a later attempt."""


def charge(item: str) -> None:
    """Stand in for a call to the bank."""
    print(f"charged for {item}")


def ship(item: str) -> None:
    """Ship an item. An unknown one raises KeyError, which stands for a mistake in a deploy."""
    if not STOCK[item]:
        raise OutOfStock(item)
    print(f"shipped {item}")


@callboard.job(max_attempts=20)
def refund(item: str) -> None:
    """Undo the charge."""
    print(f"refunded {item}")


@callboard.job(max_attempts=1)
def fulfil(item: str) -> None:
    """Charge and ship. After any failure but OutOfStock, the order waits on the failed list with nothing undone."""
    job = callboard.current_job()
    job.compensate("refund", refund.bind(item))  # before the step, which may die half done
    job.step("charge", charge, item)
    job.step("ship", ship, item)
