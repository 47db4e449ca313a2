"""The error groups page."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.test import override_settings

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.operations.actions.mutes import mute
from tests import factories
from tests.admin.conftest import VIEW_ALL, messages_of, url
from tests.suite_settings import base_settings

pytestmark = pytest.mark.django_db

ERRORS = ("jobattempt", "errors")


def fail(fingerprint="f", *, job_id=1, **fields):
    """Create a failed attempt."""
    return factories.JobAttemptFactory(
        job_id=job_id,
        fingerprint=fingerprint,
        error_class="builtins.KeyError",
        error_message="'vat_id'",
        **fields,
    )


def is_problem(connection):
    """Return whether dead jobs are reported as a problem."""
    problems = read_health(connection, get_settings()).problems
    return any("dead" in problem.text for problem in problems)


def test_an_error_is_shown_with_its_location_and_release(operator):
    job = factories.dead_job(fingerprint="f")
    fail(
        job_id=job.pk,
        release="b41f9c2",
        traceback='Traceback (most recent call last):\n  File "/srv/billing.py", line 88, in x\n'
        "    y\nKeyError: 'vat_id'",
    )

    with override_settings(PGJOBS=base_settings() | {"RELEASE": "b41f9c2"}):
        page = operator.get(url(*ERRORS)).content.decode()

    assert "KeyError: &#x27;vat_id&#x27;" in page
    assert "billing.py:88" in page
    assert "new in b41f9c2" in page
    assert "Retry 1…" in page


def test_a_release_that_the_environment_names_counts_too(operator, monkeypatch, connection):
    monkeypatch.setenv("SENTRY_RELEASE", "b41f9c2")
    fail(job_id=factories.dead_job(fingerprint="f").pk, release="b41f9c2")

    assert "new in b41f9c2" in operator.get(url(*ERRORS)).content.decode()
    mute(None, "f")
    assert not is_problem(connection)
    monkeypatch.setenv("SENTRY_RELEASE", "c52a0d3")
    assert is_problem(connection)


@pytest.mark.parametrize(
    ("days", "release", "is_new"),
    [(1, "b41f9c2", True), (1, "older", False), (6, "b41f9c2", False), (30, "older", True)],
)
def test_on_the_overview_an_error_is_new_if_it_first_appeared_in_the_last_days(
    operator, settings, days, release, is_new
):
    settings.PGJOBS = {"RELEASE": "b41f9c2"}
    fail(job_id=1, release=release, finished_at=factories.server_now() - timedelta(days=days))
    fail(job_id=2, release="b41f9c2")

    page = operator.get("/admin/django_pgjobs/").content.decode()

    assert ("new in b41f9c2" in page) is is_new


def test_messages_need_the_permission_to_see_payloads(client_of):
    fail()

    page = client_of(*VIEW_ALL).get(url(*ERRORS)).content.decode()

    assert "KeyError" in page
    assert "vat_id" not in page


@pytest.mark.slow
def test_a_muted_error_is_no_problem_until_a_release_or_ten_times_as_many(operator, connection):
    factories.dead_job(fingerprint="f")
    fail()
    assert is_problem(connection)

    response = operator.post(url(*ERRORS), {"fingerprint": "f", "mute": ""}, follow=True)

    assert "muted" in messages_of(response)[0]
    assert not is_problem(connection)
    with override_settings(PGJOBS=base_settings() | {"RELEASE": "next"}):
        assert is_problem(connection)
    for _ in range(9):
        factories.dead_job(fingerprint="f")
    assert is_problem(connection)


def test_an_error_can_be_unmuted(operator, connection):
    factories.dead_job(fingerprint="f")
    operator.post(url(*ERRORS), {"fingerprint": "f", "mute": ""})

    operator.post(url(*ERRORS), {"fingerprint": "f", "unmute": ""})

    assert is_problem(connection)


def test_muting_needs_a_permission(viewer):
    fail()

    assert viewer.post(url(*ERRORS), {"fingerprint": "f"}).status_code == 403
    assert b"Mute" not in viewer.get(url(*ERRORS)).content
