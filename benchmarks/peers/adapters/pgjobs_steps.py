"""django-pgjobs: jobs of five steps."""

from __future__ import annotations

import os

import django

from django_pgjobs import enqueue_many

from .driving import drive_workflows
from .pgjobs import PgJobs


def fill(workflows: int) -> None:
    """Create the tables, and enqueue in one transaction."""
    from ...jobs import workflow  # noqa: PLC0415

    PgJobs().setup()
    is_atomic = "BENCHMARK_ATOMIC" in os.environ
    enqueue_many(workflow.prepare(is_atomic=is_atomic) for _ in range(workflows))


if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "benchmarks.settings"
    django.setup()
    drive_workflows(fill, PgJobs().work)
