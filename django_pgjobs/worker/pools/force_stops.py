"""Stop the handler of a job that an operator has force stopped.

The job is already cancelled in the database, which rejects anything the worker records for it.
What is left is to free the slot, the database locks and, if possible, the CPU.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ...store.finish import Ending
from ..attempts import Attempt
from ..run.endings import released
from ..run.reporting import errors_logged, log
from .pool import Pool


@dataclass(frozen=True, slots=True)
class ForceStops:
    """Stops handlers by force.

    Attributes:
        finish: Submits an ending to the finisher.
        after_stop: Called with each attempt whose handler was stopped or abandoned.
    """

    pools: Mapping[str, Pool]
    finish: Callable[[Attempt, Ending], None]
    after_stop: Callable[[Attempt], None]

    def stop(self, attempt: Attempt) -> None:
        """End an attempt now, and stop its handler in the background.

        A chunk has one handler for all of its jobs, so the others are requeued.
        """
        if attempt.has_ended:
            return
        for one in attempt.together:
            self.finish(one, released(one))
            one.is_force_stopped = True
        # Cancelling a query needs the network, and the caller has leases to renew.
        with errors_logged("Could not start a thread to force stop a handler"):
            threading.Thread(
                target=self._stop, args=[attempt], name="pgjobs-force-stop", daemon=True
            ).start()

    def _stop(self, attempt: Attempt) -> None:
        job, first, pool = attempt.job, attempt.together[0], self.pools[attempt.pool]
        with errors_logged("Could not force stop a handler"):
            stack = pool.inspect(first).stack
            pool.force_stop(first)
            self.after_stop(first)
            message = "job force stopped: id=%s name=%s pool=%s. Its stack:\n%s"
            log(logging.WARNING, message, job.id, job.job_name, attempt.pool, stack)
