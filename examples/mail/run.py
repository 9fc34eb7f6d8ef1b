"""Send mails by jobs: they are retried while the mail server is down, and a refused address fails permanently."""

from __future__ import annotations

import email
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

import click
import jobs
from aiosmtpd.controller import Controller

import callboard

if TYPE_CHECKING:
    from aiosmtpd.smtp import SMTP, Envelope, Session

HERE = Path(__file__).resolve().parent
POLL_S = 0.1
MAILS: list[callboard.Job] = [
    jobs.WelcomeMail("ada@example.org", "Ada"),
    jobs.WelcomeMail("grace@example.org", "Grace"),
    jobs.WelcomeMail("nobody@refused.example", "Nobody"),
    jobs.WelcomeMail("edsger@greylisted.example", "Edsger"),
    jobs.PasswordResetMail("barbara@example.org", "https://shop.example/reset/8b1f"),
    jobs.PasswordResetMail("nobody@refused.example", "https://shop.example/reset/77c0"),
]


class Mailbox:
    """The mail server: keeps what it is sent in a folder, one file for each Message-ID."""

    def __init__(self, folder: Path) -> None:
        """An empty mailbox."""
        self.folder = folder
        self._seen: set[str] = set()
        folder.mkdir(parents=True, exist_ok=True)

    async def handle_RCPT(  # noqa: N802 - aiosmtpd's name and arguments
        self,
        _server: SMTP,
        _session: Session,
        envelope: Envelope,
        address: str,
        _options: list[str],
    ) -> str:
        """Refuse one domain permanently, and another one at its first try."""
        if address.endswith("@refused.example"):
            return "550 5.1.1 no such user"
        if address.endswith("@greylisted.example") and address not in self._seen:
            self._seen.add(address)
            return "451 4.7.1 greylisted, come again"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, _session: Session, envelope: Envelope) -> str:  # noqa: N802 - aiosmtpd's name
        """Keep the mail. Sent a second time it is the same file."""
        content = envelope.content
        data = content if isinstance(content, bytes) else (content or "").encode()
        name = str(email.message_from_bytes(data)["Message-ID"]).strip("<>").partition("@")[0]
        (self.folder / f"{name}.eml").write_bytes(data)
        return "250 OK"


@click.command(help=__doc__)
@click.option(
    "--work",
    type=click.Path(file_okay=False, path_type=Path),
    default=HERE / "work",
    help="Folder for the mails.",
)
def main(work: Path) -> None:
    """Push the mails, and start the mail server once each has failed."""
    for old in work.glob("mails/*.eml"):
        old.unlink()
    queue = callboard.connect()
    ids = queue.push_many(MAILS)
    click.echo(f"{len(ids)} mails are pushed; the mail server is down.")
    click.echo("Waiting for the node in this folder: callboard node --app jobs --queue emails")
    for job_id in ids:
        while not (job := queue.job(job_id)).attempts:
            time.sleep(POLL_S)
        show(job)
    port = int(os.environ.get("MAIL_PORT", jobs.DEFAULT_PORT))
    server = Controller(Mailbox(work / "mails"), hostname="127.0.0.1", port=port)
    server.start()
    click.echo(f"The mail server is up, on port {port}.")
    try:
        outcomes = queue.results(ids, return_exceptions=True)
    finally:
        server.stop()
    for job_id in ids:
        show(queue.job(job_id))
    failed = sum(isinstance(outcome, Exception) for outcome in outcomes)
    click.echo(f"\n{len(ids)} mails: {len(ids) - failed} sent, {failed} given up.")
    click.echo(f"The mails are in {work / 'mails'}, and `callboard failed list` shows the others.")


def show(job: callboard.JobView) -> None:
    """Print the outcome of a mail's last attempt."""
    outcome = "sent" if job.state == "completed" else job.error
    click.echo(f"  {job.name} to {job.arguments['to']}, attempt {job.attempts}: {outcome}")


if __name__ == "__main__":
    main()
