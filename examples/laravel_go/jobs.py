"""Job types: mail, data and files."""

from application import process_data, process_file, send_email

import callboard


class SendEmailJob(callboard.Job):
    """Sends one mail."""

    to: str
    subject: str = ""
    body: str = ""

    def handle(self) -> None:
        """Send it."""
        send_email(self.to, self.subject, self.body)

    def failed(self, error: Exception) -> None:
        """Report the permanent failure."""
        print(f"Failed to send email to {self.to}: {error}")


class ProcessDataJob(callboard.Job):
    """Processes one record."""

    data_id: int
    action: str = ""

    def handle(self) -> None:
        """Apply the action."""
        process_data(self.data_id, self.action)

    def failed(self, error: Exception) -> None:
        """Report the permanent failure."""
        print(f"Failed to process data {self.data_id}: {error}")


class ProcessFileJob(callboard.Job):
    """Processes one file."""

    file_path: str
    action: str = ""

    def handle(self) -> None:
        """Apply the action."""
        process_file(self.file_path, self.action)

    def failed(self, error: Exception) -> None:
        """Report the permanent failure."""
        print(f"Failed to process file {self.file_path}: {error}")
