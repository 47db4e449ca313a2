"""Name the session whose lock a running job is waiting for.

The session's query is never quoted, because it may contain private values.
"""

from __future__ import annotations

from ...store.monitoring.jobs import Locker
from ...utils.translation import gettext as _
from ..durations import duration
from ..status.remedies import Remedy, remedy


def describe_lock_wait(job_id: int, holder: Locker) -> tuple[str, Remedy]:
    """Return the cause of a job's wait, and its remedy."""
    if holder.job_id is not None:
        return _describe_wait_for_job(job_id, holder)
    text = _(
        "Job #%(job)d is waiting for a lock that PostgreSQL process %(pid)d (application "
        "'%(application)s') holds."
    )
    cause = text % {"job": job_id, "pid": holder.pid, "application": holder.application}
    if holder.open_for is not None:
        age = _("That transaction has been open for %(time)s.")
        cause += " " + age % {"time": duration(holder.open_for)}
    advice = _(
        "End that transaction, and the job continues. To roll it back and close its session: "
        "`SELECT pg_terminate_backend(%(pid)d);`"
    )
    return cause, remedy(advice, pid=holder.pid)


def _describe_wait_for_job(job_id: int, holder: Locker) -> tuple[str, Remedy]:
    values = {"job": job_id, "id": holder.job_id, "name": holder.job_name}
    text = _(
        "Job #%(job)d is waiting for a lock because of job #%(id)d (%(name)s). Any session in "
        "between, such as a migration, is waiting for that job too."
    )
    advice = _(
        "Let job #%(id)d finish, or stop it and run it again: `manage.py pgjobs_cancel --force "
        "--run-again %(id)d`."
    )
    return text % values, remedy(advice, id=holder.job_id)


def explain_lock_wait(job_id: int, holder: Locker | None, *, is_limited: bool) -> list[str]:
    """Return the reason why a running job is waiting, if it is.

    A user who ``is_limited`` to some tenants isn't told about the session.
    """
    if holder is None:
        return []
    if is_limited:
        return [_("Job #%(job)d is waiting for a database lock.") % {"job": job_id}]
    cause, advice = describe_lock_wait(job_id, holder)
    return [f"{cause} {advice}"]
