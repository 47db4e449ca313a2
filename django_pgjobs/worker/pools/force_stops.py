"""End an attempt without waiting for its handler, and stop that as far as its pool can.

This follows an operator's force stop, the grace period after a lost lease, and the shutdown
timeout. In the first two cases the database rejects the outcome, which only frees the slot.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ...store.finish import Ending
from ..attempts import Attempt
from ..run.endings import released
from ..run.leftovers import leftovers_ended
from ..run.reporting import log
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
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)

    def stop(self, attempt: Attempt) -> None:
        """End an attempt now, and stop its handler. May block for seconds.

        A chunk has one handler for all of its jobs, so the others are requeued.
        """
        job, first, pool = attempt.job, attempt.together[0], self.pools[attempt.pool]
        # A second exception would hit the thread while it cleans up after the first.
        with self._lock:
            if attempt.has_ended or first.is_being_stopped:
                return
            first.is_being_stopped = True
        for one in attempt.together:
            self.finish(one, released(one))
            one.is_force_stopped = True
        stack = ""
        with leftovers_ended(first.running):
            stack = pool.inspect(first).stack
            pool.force_stop(first)
        self.after_stop(first)
        if attempt.is_lost:
            message = "job force stopped: id=%s name=%s pool=%s. Its stack:\n%s"
            log(logging.WARNING, message, job.id, job.job_name, attempt.pool, stack)
