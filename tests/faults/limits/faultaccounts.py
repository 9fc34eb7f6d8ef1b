"""Numbered transfers to accounts, for the fault test of serial keys."""

from faultjobs import evidence

from callboard import current_job, job


@job(serial="account:{account}", max_attempts=10, retry_after=0.05)
def transfer(account: int, number: int) -> None:
    """Add the number to the account; a tenth fail once, after they have changed the state."""
    run = current_job()
    with evidence():
        run.state["sum"] = run.state.get("sum", 0) + number
        run.state.setdefault("seen", []).append(number)
    if (account + number) % 10 == 0 and run.attempt == 1:
        raise ValueError(number)
