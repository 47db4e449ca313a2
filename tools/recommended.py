"""The recommended values of ``PGJOBS``, for the test suites and the benchmarks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

#: A ``DEFAULTS`` entry can't change once it is released, so new values collect here first.
RECOMMENDED: Final[Mapping[str, Any]] = {
    "DEFAULTS": "0.7",
    "READ_FROM_PRIMARY": True,
    "ISOLATE_COMMANDS": True,
    "WEBHOOK_MAX_EVENT_AGE": "3 days",
    "DETECT_BULK_EMAIL": True,
}
