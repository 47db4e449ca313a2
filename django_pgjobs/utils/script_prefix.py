"""The path below which the site is served, which ``django.setup()`` sets for one thread only."""

from __future__ import annotations

from django.conf import settings
from django.urls import get_script_prefix, set_script_prefix


def apply_script_prefix() -> None:
    """Make ``reverse()`` and ``static()`` use FORCE_SCRIPT_NAME, unless a prefix is set already.

    Call this before a new thread or context runs the project's code. Django keeps the first
    STATIC_URL that it computes, so one call without the prefix would affect the whole process.
    """
    if settings.FORCE_SCRIPT_NAME and get_script_prefix() == "/":
        set_script_prefix(settings.FORCE_SCRIPT_NAME)
