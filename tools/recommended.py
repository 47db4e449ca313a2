"""The recommended values of ``PGJOBS``, for the test suites and the benchmarks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

#: A ``DEFAULTS`` entry can't change once it is released, so new values collect here first.
RECOMMENDED: Final[Mapping[str, Any]] = {
    "DEFAULTS": "0.4",
    "DEFAULT_TIMEOUT": "1h",
    "PROGRESS_EXTENDS_TIMEOUT": True,
    "SHUTDOWN_TIMEOUT": "15s",
    "EXACT_OUTCOMES": True,
    "RETRY_AFTER_EXPIRY": False,
    "FULL_REPLACE": True,
    "UNIQUE_NEXT_RUN": True,
    "SQL_DECLARED_OPTIONS": True,
    "SERVE_CELERY_QUEUES": False,
    "ENCRYPT_RESULTS": True,
    "INHERIT_TAGS": True,
    "REQUIRE_SELECTION": True,
    "FAIR_NAMES": True,
}
