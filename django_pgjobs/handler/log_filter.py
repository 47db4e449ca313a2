"""A logging filter that says which job has logged a record."""

from __future__ import annotations

import logging

from .context import running_job


class JobLogFilter(logging.Filter):
    """Adds the running job's ``job_id`` and ``job_name`` to log records, or ``"-"`` outside a job.

    A record that already has them keeps its values.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        """Add the attributes. No record is dropped."""
        job = running_job()
        vars(record).setdefault("job_id", "-" if job is None else job.id)
        vars(record).setdefault("job_name", "-" if job is None else job.name)
        return True
