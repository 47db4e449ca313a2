"""A redrive cancels the ``on_failure`` hooks of its jobs, unless they are under way.

Such a hook would report a failure that has been taken back. It could even run after the job has
succeeded, and undo its work. If the job fails again, it gets a new hook.

A hook that is running or has saved progress goes on. It may be the one that redrives the job.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from django.db import transaction

from ... import signals
from ...conf import get_connection
from ...exceptions import DependencyNotMet
from ...handler.errors import class_path
from ...schema.gate_names import JOB
from ...states import EndReason
from ...store.administer import Cause, cancel_jobs
from ...store.execute import JobId
from ...store.gates.hooks import withdraw_hooks

_ERROR_CLASS: Final = class_path(DependencyNotMet())


def cancel_waiting_hooks(redriven_ids: list[JobId]) -> list[str]:
    """Cancel the hooks in the transaction of the redrive. Return the gates that this may open."""
    connection = get_connection()
    ids = withdraw_hooks(connection, redriven_ids)
    if not ids:
        return []
    # They end like fallbacks that weren't needed, which is no failure and runs no further hook.
    cancel_jobs(
        connection,
        ids,
        reason="Not run, because the job that had failed was redriven.",
        error_class=_ERROR_CLASS,
        unneeded=ids,
        causes=dict.fromkeys(ids, Cause(EndReason.UNNEEDED)),
    )
    send = partial(signals.jobs_cancelled.send_robust, None, job_ids=ids, reason="dependency")
    transaction.on_commit(send, using=connection.alias)
    return [f"{JOB}{job_id}" for job_id in ids]
