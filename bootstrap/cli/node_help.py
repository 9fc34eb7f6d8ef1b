"""The sections of `callboard node --help`."""

from __future__ import annotations

from typing import Final

import click

SECTIONS: Final = {
    "Everyday options": ("app", "store", "queues", "executor", "reload", "web", "burst", "log_level", "env_file"),
    "Defaults for jobs": ("timeout", "max_attempts", "retry_after"),
    "Production": ("node_id", "stop_grace", "monitor", "log_format", "log_file", "app_version", "connections_max"),
    "Clusters": ("cluster", "role", "lease_ttl", "session_ttl", "candidates_max", "outlier_detection"),
    "Celery": ("celery", "beat", "beat_scheduler", "celery_rerun", "celery_priority", "celery_log_level"),
}
"""The options of each section, by their parameters' names. All others come last."""


class NodeCommand(click.Command):
    """A command whose help begins with the options that most users need."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options by section."""
        records = {option.name: record for option in self.get_params(ctx) if (record := option.get_help_record(ctx))}
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([records.pop(name) for name in names if name in records])
        with formatter.section("Other options"):
            formatter.write_dl(list(records.values()))
