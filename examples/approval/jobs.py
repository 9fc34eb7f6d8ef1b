"""A claim for expenses, which waits for a person and then for pay day."""

from __future__ import annotations

from pathlib import Path

import callboard


def write(book: str, line: str) -> None:
    """Stands for a mail, or a call to the bank."""
    with Path(book).open("a", encoding="utf-8") as file:
        file.write(f"{line}\n")


@callboard.job
def claim(who: str, euros: int, book: str, answer_s: float, payday_s: float) -> str:
    """After each wait this runs from the top; what has a name is not done again."""
    job = callboard.current_job()
    job.step("ask", write, book, f"asked the chief about {who}'s {euros} euros")
    approved = job.receive("approved", timeout=answer_s, default=None)
    if not approved:
        outcome = "nobody answered" if approved is None else "refused"
        job.step("tell", write, book, f"told {who}: {outcome}")
        return outcome
    job.sleep("until pay day", payday_s)
    job.step("pay", write, book, f"paid {who} {euros} euros")
    return "paid"
