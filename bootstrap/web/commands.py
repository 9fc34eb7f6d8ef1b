"""The dashboard's buttons, and what happens when one is pressed.

A page renders a button from its `Ask`. `submit` handles every form: it checks that the subject is as the page showed
it, asks the command's question, runs the command, and posts its outcome. The question comes from the server, so it is
the same with and without JavaScript.

Each module passes its commands to `bring` once, at import.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.restarts import digest_of
from callboard.core.errors import InvalidArgument, NotFound, QueueError
from callboard.web.bulk import Task
from callboard.web.page_context import Links

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.web.access import Role
    from callboard.web.page_context import PageContext

    Fields = Mapping[str, str]

SHOWN: Final = "shown"
"""The field with the subject's version, as its page or question showed it."""
PREFILLED: Final = "prefilled"
"""The field with a digest of the values that a form's inputs began with."""
_SUBJECTS: Final = ("queue", "key", "node", "entry", "job", "flow", "app")
_NUMBER: Final = re.compile(r"[0-9]+|[1-9][0-9]{0,2}(,[0-9]{3})+")


class Ask(NamedTuple):
    """A button, or the question that follows it.

    Attributes:
        order: Its key in COMMANDS.
        label: Its text.
        question: The confirmation prompt. Empty if none is needed.
        fields: The other form fields that it submits.
        typed: A number that the user must type to confirm an irreversible command.
        tone: `fail` for a destructive action, `main` for the primary one.
        effects: Sentences on what else the command would do or leave out.
    """

    order: str
    label: str
    question: str
    fields: Mapping[str, str]
    typed: str = ""
    tone: str = ""
    effects: Sequence[str] = ()

    def carrying(self, **fields: str) -> Ask:
        """Return it with further fields."""
        return self._replace(fields={**self.fields, **fields})


@dataclass(frozen=True, slots=True)
class Command:
    """An admin command that a page can offer.

    Attributes:
        role: The required role.
        ask: Builds the button from its fields.
        execute: Runs the command and returns a sentence on its outcome, which may be empty. Or it returns a task.
        back: Returns the URL to show afterwards.
        preview: Builds the question from a dry run. Its fields name exactly what the answer applies to.
        version: Reads the subject's version from the store, to compare it with the field SHOWN.
        inputs: The fields that the user fills in, to compare them with the field PREFILLED. `a` also stands for `a.b`.
    """

    role: Role
    ask: Callable[[Fields], Ask]
    execute: Callable[[PageContext, Fields], Task | str]
    back: Callable[[Links, Fields], str]
    preview: Callable[[PageContext, Fields], Ask] | None = None
    version: Callable[[PageContext, Fields], str] | None = None
    inputs: Sequence[str] = ()


COMMANDS: Final[dict[str, Command]] = {}


def bring(commands: Mapping[str, Command]) -> None:
    """Register a module's commands in COMMANDS under the names that their buttons submit. Names must be unique."""
    if taken := sorted(COMMANDS.keys() & commands.keys()):
        raise ValueError(f"there are commands named {', '.join(taken)} already: choose other names")
    COMMANDS.update(commands)


def buttons(context: PageContext, names: Sequence[str], fields: Fields) -> list[Ask]:
    """Return the buttons for those of the named commands that the user may run."""
    return [_button(COMMANDS[name], fields) for name in names if context.may(COMMANDS[name].role)]


def _button(command: Command, fields: Fields) -> Ask:
    ask = command.ask(fields)
    return ask.carrying(shown=fields[SHOWN]) if command.version and SHOWN in fields else ask


def order_of(fields: Fields) -> Command:
    """Return the command that a button submitted. Raises NotFound."""
    name = fields.get("order", "")
    if name not in COMMANDS:
        raise NotFound(f"there is no admin command {name[:60]!r}")
    return COMMANDS[name]


def submit(context: PageContext, command: Command, fields: Fields) -> Ask | str:
    """Return the question that is still to be answered, or run the command and return the URL of the next page.

    Raises:
        QueueError: The subject has changed since it was shown, or the command has failed.
    """
    button = command.ask(fields)
    version = command.version(context, fields) if command.version else None
    if version is not None and fields.get(SHOWN, version) != version:
        subject = next((fields[name][:200] for name in _SUBJECTS if fields.get(name)), "it")
        raise QueueError(
            f"nothing was done: {subject} has changed since it was shown. Reload its page to see how it is now"
        )
    if fields.get(PREFILLED) == digest_of_inputs(command, fields):
        return _post(context, command, fields, "Nothing was changed: the form had the values that are in force.")
    if not _is_confirmed(button, fields):
        ask = command.preview(context, fields) if command.preview else button
        if ask.question:
            return ask if version is None else ask.carrying(shown=version)
    return _post(context, command, fields, command.execute(context, fields))


def _is_confirmed(ask: Ask, fields: Fields) -> bool:
    typed = "".join(filter(str.isdecimal, fields.get("typed", "")))
    return fields.get("sure") == "yes" and (not ask.typed or typed == ask.typed)


def _post(context: PageContext, command: Command, fields: Fields, outcome: Task | str) -> str:
    """Start a task, or record an outcome, and return the URL of the page that shows it."""
    task = Task(outcome) if isinstance(outcome, str) else outcome
    task.page = task.page or command.back(Links(""), fields)
    context.tasks.run(task)
    return context.to.root + task.page


def digest_of_inputs(command: Command, values: Fields) -> str:
    """Return the value of the field PREFILLED for these inputs."""
    return digest_of([values.get(name, "").strip() for name in command.inputs])


def field(fields: Fields, name: str) -> str:
    """Return a required field. Raises InvalidArgument."""
    if not fields.get(name):
        raise InvalidArgument(f"the admin command is missing the field {name}")
    return fields[name]


def number_in(fields: Fields, name: str) -> int:
    """Return a required field as a whole number, in which commas may separate thousands. Raises InvalidArgument."""
    text = field(fields, name).strip()
    if not _NUMBER.fullmatch(text):
        raise InvalidArgument(f"{name.replace('_', ' ')} must be a whole number, not {text[:60]!r}")
    return int(text.replace(",", "")[:20])


def plain_button(order: str, label: str, subject: str, question: str = "", tone: str = "") -> Callable[[Fields], Ask]:
    """Return a builder of buttons that submit only the field `subject`. In `question`, `{}` stands for its value."""

    def ask(fields: Fields) -> Ask:
        value = field(fields, subject)
        return Ask(order, label, question.format(value), {subject: value}, tone=tone)

    return ask


def sentence(text: str) -> str:
    """Return a command's reply as a sentence, or "" for an empty one."""
    return text and f"{text[:1].upper()}{text[1:]}."


def to_page(page: str) -> Callable[[Links, Fields], str]:
    """Return a `Command.back` function for a fixed page."""
    return lambda to, _: to.page(page)
