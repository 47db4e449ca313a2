"""Schedule policies: what to do about missed runs, and about overlap with an unfinished job."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from django.db import models

from ..utils.translation import gettext_lazy as _

#: A scheduled time that is handled later than this counts as missed. It is longer than a leader
#: failover, so the death of a maintenance process causes no missed runs.
ON_TIME: Final = timedelta(minutes=1)

#: The ``next_run_at`` of a schedule that has ended. Null would mean now.
NEVER: Final = datetime(9000, 7, 1, tzinfo=UTC)


class CatchUp(models.TextChoices):
    """What to do about missed runs: scheduled times that are handled a minute or more late."""

    #: Enqueue only the latest missed run, and none if another run is due on time.
    SKIP = "skip", _("run only the latest")
    #: Enqueue each missed run, up to the latest ``catch_up_limit``.
    CATCH_UP = "catch_up", _("run each one")
    #: Like SKIP, but the job's meta lists the scheduled times that it replaces.
    COLLAPSE = "collapse", _("run one job for all of them")


class Overlap(models.TextChoices):
    """What to do when a run is due while the schedule's previous job is unfinished."""

    ALLOW = "allow", _("run anyway")
    SKIP = "skip", _("skip the run")
    #: Wait for the previous job. If several runs come due meanwhile, only the latest is kept.
    QUEUE_ONE = "queue_one", _("run once after it finishes")
