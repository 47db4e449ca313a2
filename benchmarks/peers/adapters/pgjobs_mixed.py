"""django-pgjobs, with the action ``load``."""

from __future__ import annotations

import sys

import django

from django_pgjobs import enqueue_many

from ..load import JOBS, TENANT
from .driving import drive
from .pgjobs import PgJobs


class SecondTenant(PgJobs):
    """Its short jobs have the name of the load."""

    def stamp(self, sent_at: float) -> None:
        """Enqueue in autocommit."""
        occupy.using(tenant=TENANT + 1).enqueue(sent_at=sent_at)


if __name__ == "__main__":
    django.setup()
    from .mixed_jobs import occupy

    if sys.argv[1] == "load":
        load = occupy.using(tenant=TENANT)
        enqueue_many(load.prepare() for _ in range(JOBS))
    else:
        drive(SecondTenant() if TENANT else PgJobs())
