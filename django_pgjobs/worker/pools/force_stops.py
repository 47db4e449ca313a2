"""End an attempt without waiting for its handler, and stop that as far as its pool can.

This follows an operator's force stop, the grace period after a lost lease, and the shutdown
timeout. In the first two cases the database rejects the outcome, which only frees the slot.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ...exceptions import JobInterrupted
from ..attempts import Attempt
from ..run.ends import end
from ..run.executors import cancel_calls
from ..run.leftovers import leftovers_ended
from ..run.reporting import log
from .pool import Pool


@dataclass(frozen=True, slots=True)
class ForceStops:
    """Stops handlers by force.

    Attributes:
        after_stop: Called with each attempt whose handler was stopped or abandoned.
    """

    pools: Mapping[str, Pool]
    after_stop: Callable[[Attempt], None]

    def stop(self, attempt: Attempt) -> None:
        """End an attempt now, and stop its handler. May block for seconds.

        A chunk has one handler for all of its jobs, so the others are requeued.
        """
        job, first, pool = attempt.job, attempt.together[0], self.pools[attempt.pool]
        error = JobInterrupted("The worker has stopped the handler by force.")
        # A second exception would hit the thread while it cleans up after the first.
        if not end(attempt.together, error=error, is_running=True):
            return
        first.running._is_cut_short = True
        stack = ""
        with leftovers_ended(first.running):
            stack = pool.inspect(first).stack
            pool.force_stop(first)
        self.after_stop(first)
        cancel_calls(first.running)
        if attempt.is_lost:
            message = "job force stopped: id=%s name=%s pool=%s. Its stack:\n%s"
            log(logging.WARNING, message, job.id, job.job_name, attempt.pool, stack)
