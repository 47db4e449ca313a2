"""Why a job's page shows no log, and which setting keeps one."""

from __future__ import annotations

from collections.abc import Sequence

from django.utils.translation import gettext as _

from ...conf import get_settings
from ...definitions.registry import registry
from ...models import ActiveJob, CompletedJob, JobAttempt
from ...states import JobStatus


def explain_missing_log(job: ActiveJob | CompletedJob, attempts: Sequence[JobAttempt]) -> str:
    """Return a note if the last attempt that ended has no log. ``attempts`` are oldest first."""
    completed = (
        job if isinstance(job, CompletedJob) and job.status == JobStatus.COMPLETED else None
    )
    last = completed or (attempts[-1] if attempts else None)
    if last is None or last.log or job.status == JobStatus.RUNNING:
        return ""
    definition = registry.load(job.job_name)
    own = definition and definition.keep_logs
    kept = own or get_settings().keep_logs
    setting = '@job(keep_logs="{}")' if own else 'PGJOBS["KEEP_LOGS"] = "{}"'
    if kept == "none" or (kept == "failed" and completed):
        text = _("No log was stored. To keep the log of every attempt, set %(setting)s.")
        return text % {"setting": setting.format("all")}
    text = _(
        "No log was stored. %(setting)s keeps what a handler logs at or above the level in "
        "LOGGING, which defaults to WARNING."
    )
    return text % {"setting": setting.format(kept)}
