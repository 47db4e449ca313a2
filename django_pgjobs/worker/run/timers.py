"""The timer of a slot, which its attempts share, so that a timeout costs little until it fires."""

from __future__ import annotations

from collections.abc import Callable

from ..attempts import Attempt
from ..watchdog import run_aside
from .deadlines import Deadline, DeadlineWatch
from .executors import cancel_late_calls
from .programs import kill_programs, waits_ended


class SlotTimer:
    """Times one attempt after another, including their signal receivers, which may hang too.

    Args:
        grace: Seconds between the timeout and the call of ``on_overdue``.
    """

    _attempt: Attempt

    def __init__(
        self, watch: DeadlineWatch, grace: float, on_overdue: Callable[[Attempt], None]
    ) -> None:
        self._deadline = Deadline(
            watch,
            None,
            is_wanted=lambda: not self._attempt.running._is_cut_short,
            around=lambda thread_id: waits_ended(self._attempt.running),
            afterwards=(
                # These free a handler that only waits for a program or an executor.
                (grace / 2, lambda: run_aside(kill_programs, self._attempt.running)),
                (grace / 2, lambda: run_aside(cancel_late_calls, self._attempt.running)),
                (grace, lambda: run_aside(on_overdue, self._attempt)),
            ),
        )

    def start(self, attempt: Attempt, seconds: float) -> Deadline:
        """Start timing an attempt. Return the deadline in which to call its handler."""
        self._attempt = attempt
        self._deadline.start(seconds, attempt.context._overtime)
        return self._deadline

    def stop(self) -> bool:
        """Stop timing the attempt. Return whether the timer can serve another one."""
        if is_reusable := self._deadline.stop():
            del self._attempt
        return is_reusable
