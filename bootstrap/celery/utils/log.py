"""Task loggers. Their records go to the node's events, with the job that logged them."""

from __future__ import annotations

import logging

__all__ = ["get_logger", "get_task_logger"]


def get_task_logger(name: str) -> logging.Logger:
    """Return the logger with this name, as a child of `celery.task`."""
    logger = logging.getLogger(name)
    if logger.parent is logging.root and name != "celery.task":
        logger.parent = logging.getLogger("celery.task")
    return logger


def get_logger(name: str) -> logging.Logger:
    """Return the logger with this name."""
    return logging.getLogger(name)
