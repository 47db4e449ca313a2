"""django-pgjobs, with the action ``load``."""

from __future__ import annotations

import sys

import django

from django_pgjobs import enqueue_many

from ..load import JOBS
from .driving import drive
from .pgjobs import PgJobs

if __name__ == "__main__":
    django.setup()
    if sys.argv[1] == "load":
        from .mixed_jobs import occupy

        enqueue_many(occupy.prepare() for _ in range(JOBS))
    else:
        drive(PgJobs())
