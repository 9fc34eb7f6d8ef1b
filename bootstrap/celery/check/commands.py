"""`celery -A proj worker` in scripts and manifests, and what to write in its place."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from callboard.celery.check.findings import Finding
from callboard.celery.routes import escaped

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    IsModule = Callable[[str], bool]

_PROGRAM: Final = re.compile(r"""(?<![\w.$-])(?:celery(?:\.exe)?|\$\{?CELERY(?:_BIN)?}?)(?=["',\s]|$)""")
_BEGINS: Final = re.compile(r"""(^|[:=;&|(\[/]|\b(exec|run|CMD|RUN|ENTRYPOINT)|(?<!\S)-m?)[\s"',]*$""")
_WORD: Final = re.compile(r"""(?:\{\{.*?}}|\$\{.*?}|\$\(.*?\)|[^\s"'\[\]\\])+""")
_END: Final = re.compile(r"&&|[;|]|\s[&#]|\s\d?>")
_LINES_MAX: Final = 40
_LINE_MAX_CHARS: Final = 2000
_SHORT: Final = {
    "-A": "--app",
    "-Q": "--queues",
    "-c": "--concurrency",
    "-P": "--pool",
    "-l": "--loglevel",
    "-f": "--logfile",
    "-b": "--broker",
    "-I": "--include",
    "-B": "--beat",
    "-E": "--task-events",
    "-q": "--quiet",
    "-C": "--no-color",
    "-D": "--detach",
}
_SWITCHES: Final = re.compile(r"--(beat|(task-)?events|quiet|no-color|detach|skip-checks|without-.*|purge)")
_SAME: Final = {"--include": "--app", "--logfile": "--log-file", "--max-tasks-per-child": "--recycle-jobs"}
_NO_EQUIVALENT: Final = {
    "--time-limit": "set task_time_limit",
    "--soft-time-limit": "set task_soft_time_limit",
    "--max-memory-per-child": "--recycle-rss-mb counts a worker process's growth, not its size",
    "--autoscale": "see `callboard scale`",
    "--exclude-queues": "name those to serve",
    "-X": "name those to serve",
    "--detach": "a node runs in the foreground",
    "--scheduler": "custom schedulers do not run",
    "-S": "custom schedulers do not run",
}
_STATUS: Final = "write `callboard status`; for a health check, ask /live of `callboard node --monitor 9464`"
_INSTEAD: Final = {
    "beat": "remove it: nodes fire the entries of beat_schedule",
    "multi": "start each node by itself, with `callboard node --app MODULE`",
    "flower": "write `callboard web`",
    "events": "write `callboard events --follow`",
    "status": _STATUS,
    "inspect": _STATUS,
    "purge": "write `callboard purge QUEUE`",
    "control": "write `callboard pause`, `scale`, `limit`, `cancel` or `drain`",
    "call": "push from Python, with app.send_task(NAME)",
    "result": "write `callboard job ID`",
    "report": "write `callboard doctor`",
    "shell": "start Python, and import the app",
}
_OTHER: Final = "Celery's command line is not available: `callboard node --app MODULE`, and see `callboard --help`"


def in_script(path: str, text: str, is_module: IsModule) -> Iterator[Finding]:
    """Yield findings for Celery commands in a shell script, Dockerfile, Procfile, unit or manifest."""
    lines = [line[:_LINE_MAX_CHARS] for line in text.split("\n")]
    for index, line in enumerate(lines):
        for found in _PROGRAM.finditer(line):
            before = line[: found.start()]
            if re.search(r"^\s*(;|//|rem |::)|(^|\s)#|\b(echo|install)\b[^;&|]*$", before, re.IGNORECASE):
                continue
            rest = _END.split(_continued(line[found.end() :], lines[index + 1 : index + _LINES_MAX], before))[0]
            words = [word for one in _WORD.findall(rest) if (word := one.strip(","))]
            if advice := command(words, is_module, is_sure=_BEGINS.search(before) is not None):
                yield Finding(path, index + 1, "refused", *advice)


def _continued(rest: str, following: Sequence[str], before: str) -> str:
    """Append continuation lines: those after a backslash or comma, YAML list items, and lines starting with a flag."""
    is_item = re.fullmatch(r"""\s*(-|command:\s*\[)[\s"']*(\S*/)?""", before) and not rest.strip("\"'] ")
    indent = len(before) - len(before.lstrip())
    for line in following:
        bare = line.strip()
        if is_item and (bare.startswith(("- ", "args:")) and len(line) - len(line.lstrip()) >= indent - 2):
            rest += " " + bare.removeprefix("- ").removeprefix("args:")
        elif rest.rstrip().endswith(("\\", ",")) or re.match(r"--?[A-Za-z]", bare):
            rest += " " + bare
        else:
            break
    return rest


def command(words: Sequence[str], is_module: IsModule, *, is_sure: bool) -> tuple[str, str] | None:
    """Return the name and replacement of the command in the words after `celery`, or None if they are prose.

    `is_sure` means that `celery` is in a position where a command begins.
    """
    action, flags = _parsed(words)
    is_known = action == "worker" or action in _INSTEAD
    if not ("--app" in flags and words[0].startswith("-")) and not (is_known and (flags or is_sure)):
        return None
    what = f"celery {action}" if is_known else "celery -A"
    remarks = "".join(f"; for {flag}: {remark}" for flag, remark in _NO_EQUIVALENT.items() if flag in flags)
    if action == "worker":
        if "--concurrency" in flags and "--queues" not in flags:
            remarks += "; with --queue, a node serves only those that it names"
        return what, f"write `{' '.join(_node(flags, is_module))}`{remarks}"
    return what, _INSTEAD.get(action, _OTHER) + remarks


def _parsed(words: Sequence[str]) -> tuple[str, dict[str, str]]:
    action, waiting = "", list(reversed(words))
    flags: dict[str, str] = {}
    while waiting:
        word = waiting.pop()
        if not word.startswith("-"):
            action = action or word
            continue
        flag, _, value = word.partition("=") if word.startswith("--") else (word[:2], "", word[2:].lstrip("="))
        flag = _SHORT.get(flag, flag)
        if not value and waiting and not waiting[-1].startswith("-") and not _SWITCHES.fullmatch(flag):
            value = waiting.pop()
        flags[flag] = value
    return action, flags


def _node(flags: dict[str, str], is_module: IsModule) -> Iterator[str]:
    yield f"callboard node --app {_module(flags.get('--app') or 'MODULE', is_module)}"
    named = [one for one in (flags.get("--queues") or "celery").split(",") if one]
    queues = ["default" if one == "celery" else one if {*"${"} & {*one} else escaped(one) for one in named]  # $VARIABLE
    pool = flags.get("--pool")
    slots = flags.get("--concurrency") or flags.get("--autoscale", "").partition(",")[0]
    if pool == "solo" or slots or queues != ["default"]:
        shared = queues[0] if len(queues) == 1 else ",".join(f"{one}=1" for one in queues)
        yield f"--queue {shared}:{1 if pool == 'solo' else slots or 5}"
    if pool in ("threads", "gevent", "eventlet"):
        yield "--executor thread"
    if (level := flags.get("--loglevel", "").lower()) in ("debug", "warning", "error", "critical"):
        yield f"--log-level {level}"
    for flag, same in _SAME.items():
        yield from (f"{same} {one}" for one in flags.get(flag, "").split(",") if one)


def _module(app: str, is_module: IsModule) -> str:
    """Convert Celery's `--app` to a module name. Celery also accepts an attribute, or a package with `celery.py`."""
    name = app if "$" in app else app.partition(":")[0]
    above = name.rpartition(".")[0]
    if name == app and is_module(f"{name}.celery"):
        return f"{name}.celery"
    return above if name == app and not is_module(name) and is_module(above) else name
