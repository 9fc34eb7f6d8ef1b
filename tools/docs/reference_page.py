"""The reference pages of commands, settings and events, from the help texts and tables in the code."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from callboard.cli.main import cli
from callboard.cli.options import EXIT_CODES
from callboard.cli.selection import CONDITION_OPTIONS
from callboard.config.sources import SETTINGS
from callboard.core.definitions.options import OPTIONS, Kind
from callboard.core.events import EVENTS

if TYPE_CHECKING:
    from collections.abc import Iterator

WIDTH: Final = 100
COMMON: Final = {"store", "cluster", "as_json", "env_file"}
"""Options that nearly every command has: the page explains them once."""
_CONDITIONS: Final = [(f"{flag} {metavar}", text) for flag, metavar, text in CONDITION_OPTIONS.values()]
"""The options that select jobs, likewise."""
_EXPLAINED: Final = {
    "-y, --yes": "Do not ask for confirmation.",
    "--dry-run": "Only show what would happen.",
    "--reveal": "Show passwords, tokens and other secrets.",
}
"""Options that a command only names if its help has the same text."""


def commands_page() -> str:
    """Return the page of commands."""
    root = click.Context(
        cli,
        info_name="callboard",
        terminal_width=WIDTH,
        max_content_width=WIDTH,
        help_option_names=cli.context_settings["help_option_names"],
    )  # commands cache these
    commands = "\n".join(
        f"{'#' * (ctx.command_path.count(' ') + 1)} {ctx.command_path}\n\n{_block(ctx)}" for ctx in _contexts(root)
    )
    conditions = "\n".join(f"| `{option}` | {text.replace('*', chr(92) + '*')} |" for option, text in _CONDITIONS)
    return _COMMANDS.format(commands=commands, conditions=conditions)


def settings_page() -> str:
    """Return the page of settings."""
    settings = "\n".join(
        f"| `{setting.name}` | {f'`{setting.flag}`' if setting.flag else '-'} | `{setting.variable}` | "
        f"{setting.meaning.replace('|', chr(92) + '|')} | {f'`{setting.default}`' if setting.default else '-'} |"
        for setting in SETTINGS.values()
    )
    return _SETTINGS.format(settings=settings)


def events_page() -> str:
    """Return the page of events."""
    events = "\n".join(f"| `{name}` | {doc.level} | {doc.meaning} |" for name, doc in sorted(EVENTS.items()))
    return _EVENTS.format(events=events)


def options_table() -> str:
    """Return the table of job options, for the page about jobs."""
    rows = "\n".join(
        f"| `{option.name}` | {'yes' if option.of_push else ''} | {'yes' if option.of_job else ''} | "
        f"{option.takes or _TAKES[option.kind]} | {option.default} | {option.meaning}{option.in_code} |"
        for option in OPTIONS.values()
    )
    return f"{OPTIONS_HEAD}\n|---|---|---|---|---|---|\n{rows}\n"


OPTIONS_HEAD: Final = "| option | of the push | of the job | takes | default | |"
_TAKES: Final[dict[Kind, str]] = {
    "name": "string",
    "key": "string",
    "seconds": "seconds, `timedelta`",
    "whole": "number",
    "flag": "bool",
    "words": "list of strings",
    "pairs": "dict of strings",
    "instant": "aware `datetime`",
    "classes": "an exception class or a tuple of them",
}


def _contexts(parent: click.Context) -> Iterator[click.Context]:
    command = parent.command
    if not isinstance(command, click.Group):
        return
    for name in command.list_commands(parent):
        found = command.get_command(parent, name)
        if found is not None:
            ctx = click.Context(found, info_name=name, parent=parent, terminal_width=WIDTH, max_content_width=WIDTH)
            yield ctx
            yield from _contexts(ctx)


def _block(ctx: click.Context) -> str:
    """Return a command's help, without the parts common to all commands."""
    command, formatter = ctx.command, ctx.make_formatter()
    if any(isinstance(param, click.Argument) for param in command.params):  # else the heading says as much
        command.format_usage(ctx, formatter)
    command.format_help_text(ctx, formatter)
    _write_options(ctx, formatter)
    if more := (command.epilog or "").removeprefix(EXIT_CODES).strip():
        formatter.write_paragraph()
        formatter.write_text(f"Exit code {more}")
    text = "\n".join(line.rstrip() for line in formatter.getvalue().splitlines()).lstrip("\n")
    return f"```text\n{text}\n```\n"


def _write_options(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    """Write a command's options. Those that another page explains are only named."""
    records = [
        record
        for option in ctx.command.params
        if isinstance(option, click.Option) and option.name not in COMMON
        if (record := option.get_help_record(ctx)) is not None
    ]
    if set(_CONDITIONS) <= set(records):
        records = [*(one for one in records if one not in _CONDITIONS), ("CONDITIONS", "See the top of this page.")]
    named: dict[str, list[str]] = {}
    own: list[tuple[str, str]] = []
    for flags, text in records:
        if kind := _explained_elsewhere(text):
            named.setdefault(kind, []).append(flags)
        else:
            own.append((flags, "" if _EXPLAINED.get(flags) == text else text))
    if ctx.command.name == "node":
        named["Settings"] = ["all but web_* and api_*"]
    if own:
        with formatter.section("Options"):
            formatter.write_dl(own)
    for kind, all_flags in named.items():
        with formatter.section(kind):
            formatter.write_dl([(flags, "") for flags in all_flags])


def _explained_elsewhere(text: str) -> str | None:
    """Return the title of the table that has this help text, if one has."""
    for title, rows in (("Settings", SETTINGS.values()), ("Job options", OPTIONS.values())):
        if any(text.lower().startswith(f"{row.meaning.lower()}.") for row in rows):
            return title
    return None


_COMMANDS: Final = """# Commands

<!-- `make docs` writes this page from the code. -->

Commands find the store and the cluster by the [settings](settings.md). Almost all of them take:

| option | |
|---|---|
| `--store URL`, `--cluster URL` | another store or cluster backend than the settings name |
| `--env-file FILE` | read [variables from a file](settings.md) |
| `--json` | print JSON, for scripts |
| `-h`, `--help` | show the help |

Some also take `--yes` to skip the confirmation, `--dry-run` to only show what would happen, or `--reveal` to show
secrets. The flags of [settings](settings.md) and of [job options](jobs.md#options) are explained on those pages, and by
`--help`.

Commands that list or change several jobs select them by the same conditions:

| condition | |
|---|---|
{conditions}

| exit code | |
|---|---|
| 0 | done |
| 1 | the command failed |
| 2 | usage error |
| 3 | a server or file can't be reached |

Commands take a node by its `--node-id`, which `callboard status` shows.

If a command has done its work but can't print the result (a full disk, say), it still ends with 0 and prints the result
to standard error. So a script that retries failures never pushes a job twice. A command that only shows something ends
with 1 in that case.

For completion with Tab, run `eval "$(_CALLBOARD_COMPLETE=bash_source callboard)"`. For other shells, write `zsh_source`
or `fish_source` instead.

{commands}"""

_SETTINGS: Final = """# Settings

<!-- `make docs` writes this page from the code. -->

A setting comes from its flag, else from its environment variable, else from a file in the working directory:
`callboard.toml`, or the table `[tool.callboard]` in `pyproject.toml` (not both). Times are in seconds, or have
a unit: `10s`, `5m`, `1h30m`. `callboard doctor` shows each value and where it comes from.

| in a file | flag | variable | meaning | default |
|---|---|---|---|---|
{settings}

A list is an array in a file, a repeated flag on the command line, and words separated by spaces in a variable:

```toml
# callboard.toml
app = ["myapp.jobs"]
store = "sqlite:///jobs.db"
queues = ["emails:10", "reports=1,default=3:4"]
stop_grace = 60
```

```text
CALLBOARD_QUEUES="emails:10 default:4" callboard node --app myapp.jobs
```

**Queues.** Each entry is a [pool](../jobs/queues.md), by default of five slots. A node has up to 200, and each has
processes of its own.

**Secrets.** An address with a password is refused as a flag, because every user of the machine can read the arguments
of a process. Put the address into `CALLBOARD_STORE`, or into a file of mode 0600 that `store_file` names. A file that
belongs to root may have mode 0440, and [a platform's](../production/hosted.md#secret-files) may be readable by all.
The same holds for `cluster` and `cluster_key`, and for a `callboard.toml` that contains a secret.

**Env files.** `--env-file .env` reads variables by python-dotenv's rules, for your app too. The real environment wins,
and then the last file. An empty file or a malformed line is an error. It needs the extra `dotenv`.
`callboard service` takes none.

**A setting that did not arrive is an error**, in programs, commands and nodes, before anything is stored:

| mistake | rule |
|---|---|
| an empty variable | It has no value, so the settings file or the default applies. But an empty `CALLBOARD_STORE`, \
`CALLBOARD_PAYLOAD_KEY` or `CALLBOARD_CLUSTER_KEY`, or its `_FILE` form, is refused unless the other form or an env \
file has the value. For an optional key in Compose, write `CALLBOARD_PAYLOAD_KEY:` without a value |
| an unset `${{NAME}}` in an env file | It is refused in callboard's variables. `${{NAME:-default}}` is accepted |
| an unexpanded `${{NAME}}` or `$(NAME)` | It is refused. A settings file expands nothing |
| a key in quotes | It is refused, [except beside another key](../production/security.md#a-payload-key) |
| a misspelt name | An unknown key in a file is refused. So is a near miss such as `CALLBOARD_STOER` or \
`CALLBOARD_STORE_URL`, unless the right variable is set too. `callboard doctor` lists other unknown variables |

Only the variables that a process reads are checked. With `--store` or `connect(address)`, it does not read the store's.

**Debugging.** `CALLBOARD_DEBUG=1` shows a traceback where a command would print one line.

## How the store is found

Programs, Celery's senders, commands and nodes take the first of these:

1. the address that they are given: `--store`, `connect(address)`, or for the whole process `configure(address)`
2. in a job, the store of its node
3. `CALLBOARD_STORE` or `CALLBOARD_STORE_FILE`
4. [Django's settings](../integrations/django.md)
5. the settings file
6. the file `callboard.db` in the working directory, which is *unnamed*

**A program's push to the unnamed store is refused** with `UsageError` until a node has run on it, since a program in
the wrong folder would fill a file that no node reads. So are a `Scheduler`'s entries. Start a node there once, or name
the store, even as `sqlite:///callboard.db`. `callboard push` needs no node, nor does a program with a `Worker` for it.

**A node without a named store takes its app's**, if the import calls `configure`, sets `CALLBOARD_STORE` or sets up
Django. It then imports the app twice. Commands take that store only if they import the app too.
If the app only calls `connect(address)` and there is no `callboard.db`, the node exits and asks which is
meant. A store that is named for the node wins, with a warning if the app has another.

## Variables of programs

A node that a program starts (`callboard.Worker`, `callboard.DistributedQueue`) finds its cluster in `CALLBOARD_CLUSTER`
or the settings file, and takes all other settings from the code.

Nodes and programs read these only from the environment:

- [`CALLBOARD_PAYLOAD_KEY`](../production/security.md#a-payload-key), or `CALLBOARD_PAYLOAD_KEY_FILE` (mode 0600)
- [`CALLBOARD_API_KEY`](../integrations/http.md), or `CALLBOARD_API_KEY_FILE`, and `CALLBOARD_API_URL`
- [`CALLBOARD_RESULTS`](jobs.md#large-results)
- [`CALLBOARD_PASSWORD_FUNCTION`](../production/hosted.md#tokens-as-passwords)

These variables describe the [drivers](#other-names) `memory`, `database` and `redis`. They never change the default
store:

| variable | default | |
|---|---|---|
| `QUEUE_MEMORY_MAX_JOBS` | 1000 | how many jobs may wait or run at once; a push beyond that raises `QueueFull` |
| `QUEUE_DATABASE_CONNECTION` | `default` | an address; `default` means the default store |
| `QUEUE_DATABASE_QUEUE` | `default` | the queue for jobs that name none, also for `connect()` and `function.push` \
unless code, a node or Django names the store. If set, stats and health count that queue alone |
| `QUEUE_DATABASE_TABLE` | `jobs` | prefix of the tables: `foo` makes `foo_packs`, `foo_queues` and so on; \
`jobs` makes `callboard_packs` and so on. Up to 31 of a-z, 0-9 and `_` |
| `QUEUE_REDIS_HOST` | `localhost` | a host, or the path of a Unix socket |
| `QUEUE_REDIS_PORT`, `QUEUE_REDIS_DB`, `QUEUE_REDIS_PASSWORD` | 6379, 0, none | |
| `QUEUE_REDIS_QUEUE` | `default` | the queue for jobs that name none |

Give a driver's nodes the same store by its address, with the table in it: `--store 'sqlite:///jobs.db?table=foo'`.

## Other names

The manual says [`connect`](../jobs/pushing.md#connect-to-a-queue) for your queue, and \
[`later`](../jobs/pushing.md#delayed-jobs) for a job that waits. These
work, too:

| name | |
|---|---|
| `callboard.configure(address)` | as `connect(address)`, and makes that store the process's default, whatever \
variables and files say. If the server can't be reached, it raises an error, but the address still holds: later \
pushes try again |
| `callboard.driver()`, `driver(queue="emails")` | the same as `connect()`, `connect(queue="emails")` |
| `callboard.driver("database")`, `"redis"`, `"memory"` | the queue that the `QUEUE_*` variables above describe |
| the [options](jobs.md#options) `delay` and `eta`; `--in` and `--eta` of \
`callboard push` | `later` |

A [`Client`](../production/operating.md#operate-from-a-program) has its store's `queue`, and also pushes by `push`,
`push_named` and the message `PushJobs`.
"""

_EVENTS: Final = """# Events

<!-- `make docs` writes this page from the code. -->

Nodes log events as JSON lines, or as coloured text on a terminal. Every event has the fields `time`, `level`,
`event`, `actor` and `node`; `epoch` while its node leads; `job`, `token` and `queue` where they apply. In the table,
further fields follow the colon.

Events of level `info` summarise batches. Events of level `debug` are about single jobs. They are written only while
somebody follows them (`callboard events --follow`), or if the node's log level is `debug`. A log of level `info`
also has up to 100 retries a second and, as text, up to 20 ends of single jobs a second.
`cancel --all` logs no `order.given` for jobs that wait in the store, and `callboard changes` counts them.
A node logs a change after the store has confirmed it, so a crash or a lost reply can leave one without an event.

| event | level | meaning, and further fields |
|---|---|---|
{events}
"""
