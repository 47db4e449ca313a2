"""The result of an enqueue of a task with ``unique_by``, which may be a duplicate."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.db import ProgrammingError, transaction
from psycopg.errors import InsufficientPrivilege

from ..adapters.compat import Task, TaskResult, TaskResultDoesNotExist, TaskResultStatus
from ..conf import get_connection
from ..exceptions import EncryptionKeyMissing, StorageUnavailable, UndecodablePayload
from ..states import JobStatus
from .results import find_result, new_result


def existing_result(task: Task[..., Any], job_id: int) -> TaskResult[..., Any]:
    """Return the result of the task that a duplicate has found, as far as it can be read."""
    try:
        with transaction.atomic(using=get_connection().alias):
            return find_result(job_id)
    except ProgrammingError as error:
        if not isinstance(error.__cause__, InsufficientPrivilege):
            raise
    except (EncryptionKeyMissing, StorageUnavailable, TaskResultDoesNotExist, UndecodablePayload):
        # The work is enqueued, so the caller must not fail.
        pass
    return brief_result(task, job_id, {})


def brief_result(
    task: Task[..., Any], job_id: int, arguments: Mapping[str, Any]
) -> TaskResult[..., Any]:
    """Return the result of an unfinished task, from what a producer's role can read."""
    # Backends are created at import time, before the models are loaded.
    from ..models import ActiveJob  # noqa: PLC0415

    jobs = ActiveJob.objects.using(get_connection().alias).filter(pk=job_id)
    # It may have finished since the enqueue found it, which a refresh will show.
    row: Any = jobs.values_list("status", "created_at").first()
    status, created_at = row or (JobStatus.RUNNING, None)
    task_status = (
        TaskResultStatus.RUNNING if status == JobStatus.RUNNING else TaskResultStatus.READY
    )
    return new_result(task, job_id, task_status, created_at, arguments)
