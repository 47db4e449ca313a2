"""The circuit breaker state machine: when a breaker opens, allows probes, and closes."""

from __future__ import annotations

from datetime import timedelta

from ...store.breakers import BreakerChange, BreakerState
from .breakers import Breaker


def due_change(breaker: BreakerState) -> BreakerChange | None:
    """Return the state change that recent outcomes or elapsed time call for, or None.

    ::

        closed ── too many failures ──> open ──── cooldown ────> half_open
          ^                              ^───── a probe failed ─────┤
          └───────────────── the probes succeeded ──────────────────┘

    """
    match breaker.state:
        case "closed" if exceeds_failure_ratio(breaker, breaker.successes, breaker.failures):
            seen, seconds = breaker.successes + breaker.failures, breaker.period.total_seconds()
            return _change(
                breaker,
                "open",
                f"{breaker.failures} of {seen} attempts failed in {seconds:g} s.",
            )
        case "open" if breaker.is_due:
            return _change(breaker, "half_open", "It lets probes through.")
        case "half_open" if breaker.failures:
            return _change(breaker, "open", "A probe failed.")
        case "half_open" if breaker.successes >= breaker.probes:
            return _change(breaker, "closed", "The probes succeeded.")
    return None


def exceeds_failure_ratio(breaker: Breaker | BreakerState, successes: int, failures: int) -> bool:
    """Return whether these outcomes within one period would open a closed breaker."""
    seen = successes + failures
    return seen >= breaker.minimum and failures >= breaker.failure_ratio * seen


def _change(breaker: BreakerState, state: str, reason: str) -> BreakerChange:
    return BreakerChange(
        name=breaker.name,
        from_states=[breaker.state],
        state=state,
        reason=reason,
        pause=breaker.cooldown if state == "open" else timedelta(0),
    )
