"""Ask Celery about a task that has crashed a child process of ``pgjobs_worker``.

An ordinary crash is left to the job, which runs again with ``acks_late``, and is otherwise
reported by settling.py. But that comes too late for a task whose job must not die.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Any, Final

from ...exceptions import ProcessDied
from ...handler.context import encrypts_values, set_running_job
from ...sentry import protect_process
from ...store.finish import AttemptOutcome
from ...worker.attempts import Attempt
from ...worker.run.connections.cleanup import close_connections
from ...worker.run.execution import decode
from .. import internals
from ..crashes import report_crash
from .delivery import Delivery

logger: Final = logging.getLogger("django_pgjobs.worker")


def recover_task(app: Any, attempt: Attempt, death: ProcessDied) -> AttemptOutcome | None:
    """Return the job's outcome if Celery retries the task or finds its success. Never raises."""
    context = attempt.context
    definition = attempt.definition
    task = app.tasks.get(context.name)
    if task is None or definition is None or not definition.lifecycle.is_external:
        return None
    # Errbacks inherit the job's tenant.
    set_running_job(context)
    try:
        decode(definition, attempt)
        if encrypts_values(context):
            protect_process()
        delivery = Delivery(task, context, context.queue, **context.arguments)
        request = delivery.request
        if internals.may_survive_crash(request):
            report = partial(internals.announce_lost, request, str(death))
            return report_crash(attempt, delivery, request, death, report)
    except Exception:
        logger.exception("Celery could not handle a task's crash: id=%s", context.id)
    finally:
        set_running_job(None)
        close_connections()
    return None
