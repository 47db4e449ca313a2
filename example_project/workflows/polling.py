"""Polling a service until its work is done."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import JobContext, Snooze, job

from .services import call_api


@job
def export_report(context: JobContext, *, report_id: int) -> None:
    """Start an export, check it every minute, and mail its URL."""
    export_id = context.step("start", lambda: call_api("start export", report_id))
    url = context.step("poll", lambda: fetch_url(export_id))
    context.step("mail", lambda: call_api("mail link", url))


def fetch_url(export_id: str) -> str:
    """Return the URL of a finished export. A snooze repeats the step, and uses no attempt."""
    url: str | None = call_api("get export", export_id)
    if url is None:
        raise Snooze(timedelta(minutes=1))
    return url
