"""The promise about logs, metrics, Sentry and signals, which tests.reports checks."""

from __future__ import annotations


def reports_agree_with_stored_rows(history):
    """Every attempt that a live worker ends is reported exactly once, as it is stored."""
    for line in history.events("misreport"):
        yield (line.text,)
