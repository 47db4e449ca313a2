"""Whether this process runs a project's tests, which only Django's internals reveal."""

from __future__ import annotations

import sys


def is_test_run() -> bool:
    """Return whether a test runner has called ``setup_test_environment()``."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")
