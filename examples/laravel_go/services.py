"""Services that give each job its own queue, attempts and timeout."""

from dataclasses import dataclass
from datetime import timedelta

from application import User
from jobs import ProcessDataJob, ProcessFileJob, SendEmailJob

import callboard


@dataclass
class EmailService:
    """Enqueues mails."""

    queue: callboard.Queue

    def send_welcome_email(self, user: User) -> str:
        """Enqueue a greeting."""
        job = SendEmailJob(
            queue="emails",
            max_attempts=3,
            timeout=timedelta(minutes=5),
            to=user.email,
            subject="Welcome to our platform",
            body=f"Hello {user.name}, welcome to our platform!",
        )
        return self.queue.push(job)

    def send_password_reset_email(self, email: str, token: str) -> str:
        """Enqueue a mail with the token."""
        job = SendEmailJob(
            queue="emails",
            max_attempts=3,
            timeout=timedelta(minutes=5),
            to=email,
            subject="Password Reset",
            body=f"Your password reset token is: {token}",
        )
        return self.queue.push(job)


@dataclass
class DataService:
    """Enqueues work on a user's data."""

    queue: callboard.Queue

    def process_user_data(self, user_id: int) -> str:
        """Enqueue its processing."""
        job = ProcessDataJob(
            queue="data",
            max_attempts=5,
            timeout=timedelta(minutes=10),
            data_id=user_id,
            action="process",
        )
        return self.queue.push(job)

    def export_user_data(self, user_id: int) -> str:
        """Enqueue its export."""
        job = ProcessDataJob(
            queue="exports",
            max_attempts=3,
            timeout=timedelta(minutes=30),
            data_id=user_id,
            action="export",
        )
        return self.queue.push(job)


@dataclass
class FileService:
    """Enqueues work on files."""

    queue: callboard.Queue

    def process_uploaded_file(self, file_path: str) -> str:
        """Enqueue an upload's processing."""
        job = ProcessFileJob(
            queue="files",
            max_attempts=3,
            timeout=timedelta(minutes=15),
            file_path=file_path,
            action="process",
        )
        return self.queue.push(job)

    def generate_thumbnail(self, file_path: str) -> str:
        """Enqueue a picture's thumbnail."""
        job = ProcessFileJob(
            queue="thumbnails",
            max_attempts=3,
            timeout=timedelta(minutes=5),
            file_path=file_path,
            action="thumbnail",
        )
        return self.queue.push(job)


if __name__ == "__main__":
    queue = callboard.driver()
    ids = [
        EmailService(queue).send_welcome_email(User("Ada", "ada@example.com")),
        EmailService(queue).send_password_reset_email("ada@example.com", "1234"),
        DataService(queue).process_user_data(1),
        DataService(queue).export_user_data(1),
        FileService(queue).process_uploaded_file("cat.png"),
        FileService(queue).generate_thumbnail("cat.png"),
    ]
    with callboard.Worker(queue, queues=["emails", "data", "exports", "files", "thumbnails"]):
        queue.results(ids, timeout=60)
    for view in map(queue.job, ids):
        print(f"{view.queue}: {view.state}, with up to {view.max_attempts} attempts")
