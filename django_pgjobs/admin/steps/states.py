"""The states of steps in the admin, which tells more cases apart than ``StepState`` does."""

from __future__ import annotations

from typing import Any, Final

from django.db.models import Case, F, QuerySet, Value, When

from ...models.jobs import BaseJob
from ...models.steps import is_unfinished, steps_with_status
from ...operations.actions.step_forecasts import HAS_NO_OUTCOME, IS_UNSTORABLE
from ...states import JobStatus
from ...utils.translation import gettext_lazy

#: The label of each ``state``, and the state whose color it has.
STATES: Final = {
    "finished": (gettext_lazy("finished"), "completed"),
    "failed": (gettext_lazy("failed"), "dead"),
    "timed_out": (gettext_lazy("timed out"), "failed"),
    "waiting": (gettext_lazy("waiting"), "retryable"),
    "unfinished": (gettext_lazy("unfinished"), "cancelled"),
    "unreached": (gettext_lazy("not reached"), "failed"),
    "stopped": (gettext_lazy("stopped early"), "cancelled"),
    "unstorable": (gettext_lazy("result not stored"), "dead"),
    "unknown": (gettext_lazy("outcome unknown"), "dead"),
}


def steps_with_state(job: BaseJob) -> QuerySet[Any]:
    """Return a job's steps in order, each with its ``status`` and its ``state``."""
    # A running job's step may still get its outcome.
    unknown = "unfinished" if job.status == JobStatus.RUNNING else "unknown"
    state = Case(
        When(is_unfinished(), unreached_at__isnull=False, then=Value("unreached")),
        When(stopped_early=True, then=Value("stopped")),
        When(IS_UNSTORABLE, then=Value("unstorable")),
        When(HAS_NO_OUTCOME, then=Value(unknown)),
        default=F("status"),
    )
    steps: QuerySet[Any] = steps_with_status(job.pk).annotate(state=state)
    return steps
