"""Console logging: show our log lines on stderr, unless the project configures logging."""

from __future__ import annotations

import logging


def log_to_stderr(label: str = "") -> None:
    """Log to stderr if our loggers have no handler. ``label`` prefixes each line."""
    logger = logging.getLogger("django_pgjobs")
    if not logger.hasHandlers():
        handler = logging.StreamHandler()
        prefix = f"{label} " if label else ""
        handler.setFormatter(logging.Formatter(f"{prefix}%(asctime)s %(levelname)s %(message)s"))
        logger.addHandler(handler)
        if logger.level == logging.NOTSET:
            logger.setLevel(logging.INFO)
