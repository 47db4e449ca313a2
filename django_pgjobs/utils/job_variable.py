"""The running job's context, for the layers below ``handler.context``, which sets it."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final

job_variable: Final[ContextVar[Any]] = ContextVar("pgjobs_running_job", default=None)
