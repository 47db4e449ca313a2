"""Fill in the admin's forms, and read their errors."""

from __future__ import annotations

SCHEDULE = {
    "name": "nightly",
    "enabled": "on",
    "cron_expression": "30 2 * * *",
    "timezone": "Europe/Vienna",
    "job_name": "tests.noop",
    "queue_name": "",
    "tenant_id": "0",
    "payload": '{"number": 7}',
    "priority": "",
    "max_attempts": "",
    "catch_up": "skip",
    "catch_up_limit": "100",
    "overlap": "allow",
    "jitter": "0",
    "expires": "0:05:00",
}


def errors_of(response):
    """Return the messages of a form that was not saved, by field."""
    assert response.status_code == 200
    return dict(response.context["adminform"].form.errors)
