"""What to use in place of the commands and options that people know from Celery, RQ and other programs."""

from __future__ import annotations

from typing import Final

_COMMANDS: Final = {
    ("worker", "workers", "work", "worker-pool", "multi", "start"): "run jobs with `callboard node --app MODULE`",
    ("retry", "requeue"): "retry failed jobs with `callboard failed retry`",
    ("beat", "cron", "scheduler"): "nodes run cron entries by themselves, and `callboard schedule list` shows them",
    ("flower", "dashboard"): "serve the dashboard with `callboard web`",
    ("inspect", "info", "stats", "queues"): "`callboard status` shows nodes, queues and running jobs",
    ("call", "enqueue"): "push a job with `callboard push`",
    ("revoke",): "cancel a job with `callboard cancel`",
    ("result",): "`callboard job ID` shows a job's result",
    ("empty",): "delete waiting jobs with `callboard purge`",
    ("suspend",): "pause a queue with `callboard pause`",
    ("control",): "use `callboard scale`, `callboard limit`, `callboard pause` or `callboard cancel`",
    ("log", "logs"): "`callboard events` shows the nodes' logs",
}
_OPTIONS: Final = {
    ("--port", "--host", "--bind"): "--address HOST:PORT",
    ("--broker", "-b", "--url", "-u"): "--store URL",
    ("-A",): "--app MODULE",
    ("-Q", "--queues"): "--queue NAME",
    ("--countdown", "--delay", "--schedule-in"): "--in SECONDS",
    ("--args", "--kwargs"): "--arg NAME=VALUE",
    ("--max-retries", "--retry-max"): "--max-attempts N, which counts the first attempt too",
    ("--time-limit", "--soft-time-limit"): "--timeout SECONDS",
}
_NODE_OPTIONS: Final = {
    ("--concurrency", "-c", "--workers", "--num-workers"): "--queue NAME:SLOTS, such as --queue default:8",
    ("--pool", "-P", "--worker-class"): "--executor process, thread or asyncio",
    ("--loglevel", "-l", "--logging_level"): "--log-level LEVEL",
    ("--hostname", "--name", "-n"): "--node-id NAME",
    ("--max-tasks-per-child",): "--recycle-jobs N",
    ("--max-memory-per-child",): "--recycle-rss-mb MIB",
}


def command_hint(name: str) -> str:
    """Return advice on an unknown command, or "" if there is none."""
    return next((hint for names, hint in _COMMANDS.items() if name in names), "")


def option_hint(option: str, command: str, known: list[str]) -> str:
    """Return advice on an unknown option of a command with the `known` options, or "" if there is none."""
    if command == "callboard" and option in {"-A", "--app"}:
        return "options follow the command, as in `callboard node --app MODULE`"
    if command == "node" and option == "--with-scheduler":
        return command_hint("scheduler")
    hints = _OPTIONS | _NODE_OPTIONS if command == "node" else _OPTIONS
    return next((f"give {hint}" for names, hint in hints.items() if option in names and hint.split()[0] in known), "")
