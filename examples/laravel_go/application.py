"""The application's own functions, which the jobs call. Here they print what they are asked to do."""

from dataclasses import dataclass


@dataclass
class User:
    """A customer."""

    name: str
    email: str


def get_user(user_id: int) -> User:
    """Return the user with this id."""
    return User(f"User {user_id}", f"user{user_id}@example.com")


def send_email(to: str, subject: str, body: str) -> None:
    """Print a mail. The server of `down.example` is unreachable."""
    if "@" not in to:
        raise ValueError("no such address")
    if to.endswith("@down.example"):
        raise ConnectionError("connection refused")
    print(f"mail to {to}: {subject}: {body}")


def process_data(data: object, action: str = "process") -> None:
    """Print an action on some data, which must not be None."""
    if data is None:
        raise ValueError("no data")
    print(f"{action} data {data}")


def process_file(path: str, action: str) -> None:
    """Print an action on a file."""
    print(f"{action} file {path}")


def send_alert(message: str) -> None:
    """Print an alert."""
    print(f"alert: {message}")
