"""The Sentry integration. It is active once the project has called ``sentry_sdk.init()``.

This module doesn't import the SDK, so a project without Sentry pays only for a dict lookup.
"""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Final

from ..adapters import Assumption
from ..conf import get_settings
from ..definitions.registry import registry
from ..utils.observers import observing
from .marks import IS_REPORTED

if TYPE_CHECKING:
    from .reporter import Reporter

REPORTING: Final = Assumption(
    "sentry-sdk",
    "jobs can't be reported or scrubbed",
    lambda: import_module(".reporter", __name__),
)


def find_reporter() -> Reporter | None:
    """Return the Sentry reporter, or None if the project doesn't use Sentry."""
    if "sentry_sdk" not in sys.modules:
        return None
    return _load_reporter() if _is_enabled() and REPORTING.holds else None


def require_scrubbing() -> None:
    """Raise ImproperlyConfigured if encrypted arguments could reach Sentry."""
    if _is_enabled() and (get_settings().uses_encryption or any(job.encrypt for job in registry)):
        REPORTING.require()
        _load_reporter().require_scrubbing()


def _is_enabled() -> bool:
    # Version 1 of the SDK has neither this function nor isolation scopes.
    is_initialized = getattr(sys.modules.get("sentry_sdk"), "is_initialized", None)
    return bool(is_initialized and is_initialized() and get_settings().sentry)


@cache
def _load_reporter() -> Reporter:
    from .reporter import Reporter  # noqa: PLC0415

    return Reporter()


def capture_loss(job_id: int, name: str, queue: str, cause: str) -> dict[str, bool]:
    """Report a job that is dead without an exception. Return the ``extra`` of its log line."""
    reporter = find_reporter()
    if reporter is None:
        return {}
    extra: dict[str, bool] = {}
    with observing("Sentry"):
        reporter.note_loss(job_id, name, queue, cause)
        extra[IS_REPORTED] = True
    return extra


def protect_process() -> None:
    """Scrub what this process sends from now on. Call it before each encrypted Celery message.

    Celery's own worker also logs a message outside its task, where no scope of ours is active.
    """
    if reporter := find_reporter():
        reporter.protect_process()


def pass_scope_to(variables: Context) -> None:
    """Give a new context this thread's tags and other data. Each attempt then gets a copy."""
    if reporter := find_reporter():
        with observing("Sentry"):
            reporter.pass_scope_to(variables)


def empty_scope() -> AbstractContextManager[None]:
    """Keep threads that start in a block from inheriting the current request's user and data."""
    reporter = find_reporter()
    return reporter.empty_scope() if reporter else nullcontext()
