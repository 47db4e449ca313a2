"""The pages in German: no sentence, and no part of one, is left in English."""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from django.db import connection
from django.urls import reverse
from django.utils import translation

from django_pgjobs.definitions.gates.breakers import due_change
from django_pgjobs.models import AuditEntry, Breaker, BulkAct
from django_pgjobs.monitoring.jobs.holds import translate_breaker_reason
from django_pgjobs.operations import actions, bulk
from django_pgjobs.operations.filters import UnsuccessfulFilter
from django_pgjobs.store.gates.breakers import read_breakers
from tests import factories
from tests.admin.conftest import url
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

#: Words that nearly every English sentence has one of, and no German one.
ENGLISH = re.compile(r"\b(?:the|of|and|is|are|has|have|its?|it|ago|by|for|no|to|with)\b", re.I)

#: The test data has no such words, but scripts, names and URLs may.
NOT_TEXT = re.compile(r"<(script|style|pre|code)\b.*?</\1>|<[^>]*>", re.S)


@pytest.fixture
def german():
    with translation.override("de"):
        yield


@pytest.fixture
def night():
    """Leave a job in each state, a paused queue, an unresponsive worker and an open breaker."""
    an_hour_ago = factories.server_now() - timedelta(hours=1)
    factories.pending_job(queue_name="email", scheduled_at=an_hour_ago, tenant_id=7)
    actions.pause(None, "email", reason="Umzug")
    factories.JobWorkerFactory(heartbeat_at=an_hour_ago, running=1)
    factories.CronScheduleFactory(next_run_at=an_hour_ago)
    factories.LimitFactory()
    factories.BreakerFactory(state=Breaker.State.OPEN, reason="")
    error = {"fingerprint": "f", "error_class": "builtins.KeyError", "error_message": "vat_id"}
    parent = noop.enqueue()
    child = noop.using(after=parent).enqueue()
    return [
        factories.pending_job(queue_name="email"),
        factories.running_job(),
        factories.failed_job(),
        factories.scheduled_job(),
        factories.dead_job(**error),
        factories.dead_job(**error),
        factories.completed_job(),
        factories.cancelled_job(),
        child,
    ]


@pytest.mark.slow
def test_no_page_is_left_in_english(operator, night, german):
    pages = [
        reverse("admin:app_list", args=["django_pgjobs"]),
        *(url("activejob", "change", getattr(job, "pk", None) or job.id) for job in night),
        *(f"{url('activejob')}?status={job.status}" for job in night[:-1]),
        url("activejob"),
        url("completedjob", "redrive") + "?status=dead",
        url("activejob", "cancel") + "?status=pending",
        url("jobattempt", "errors"),
        url("jobattempt"),
        url("tenantconfig"),
        url("jobworker"),
        url("cronschedule"),
        url("limit"),
        url("quota"),
        url("jobbatch"),
        url("databasestate"),
        url("auditentry"),
        url("auditentry", "change", AuditEntry.objects.first().pk),
        url("queueconfig"),
        url("queueconfig", "change", "email"),
        url("queueconfig", "pause") + "?queue=default",
        url("queueconfig", "resume") + "?queue=email",
    ]

    left = {path: english_in(operator.get(path)) for path in pages}

    assert {path: found for path, found in left.items() if found} == {}


def english_in(response):
    """Return the texts of our part of a page that have an English word."""
    assert response.status_code == 200
    ours = response.content.decode().partition('id="pgjobs"')[2]
    texts = (text.strip() for text in NOT_TEXT.sub("\n", ours).splitlines())
    return [text for text in texts if ENGLISH.search(text)]


def test_actions_are_recorded_in_one_language(operator, german):
    """Programs search the audit log by action name."""
    operator.post(
        url("tenantconfig", "add"), {"tenant_id": 7, "quota_weight": 3, "priority_boost": 0}
    )

    assert AuditEntry.objects.get().act == "change tenant"


@pytest.mark.parametrize(
    ("stopped", "sentence"),
    [
        ({"by": "the system"}, "Gestoppt von Anwendungscode."),
        ({"dead": 1, "of": 5}, "ein Job des Probelaufs"),
        ({"failed": 2, "of": 20}, "2 von 20"),
    ],
)
def test_the_reason_for_which_a_bulk_action_stopped_is_in_german(
    operator, german, stopped, sentence
):
    act = bulk.ask(operator.user, "redrive", UnsuccessfulFilter(), total=30)
    BulkAct.objects.update(stopped=stopped, ended_at=factories.server_now())

    page = operator.get(url("auditentry", "change", act.pk), headers={"Accept-Language": "de"})

    text = NOT_TEXT.sub(" ", page.content.decode())
    assert sentence in text
    assert "the system" not in text


@pytest.mark.parametrize("state", ["closed", "open", "half_open"])
def test_the_reasons_that_breakers_give_themselves_are_in_german(german, state):
    breaker = factories.BreakerFactory(state=state)
    (found,) = read_breakers(connection)
    change = due_change(replace(found, failures=breaker.minimum, is_due=True))

    assert translate_breaker_reason(change) != change.reason
    assert not ENGLISH.search(translate_breaker_reason(change))
