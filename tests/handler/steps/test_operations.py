"""Operator actions on workflows: redrives, clones and messages."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import User

from django_pgjobs import get_job, operations
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import AuditEntry
from django_pgjobs.testing import run_jobs
from tests.handler.steps.samples import SECRET, calls, flow

__all__ = ["calls", "flow"]

pytestmark = pytest.mark.django_db


def test_a_redrive_continues_and_a_clone_starts_over(flow, calls):
    job = flow().enqueue()
    run_jobs()
    job.cancel()
    assert not job.send("answer")

    job.redrive()
    operations.move(job, queue="other")
    run_jobs()
    assert calls == ["first"]
    operations.clone(job)
    run_jobs()
    assert calls == ["first", "first"]


def test_a_redrive_from_a_step_repeats_it_and_the_later_ones(flow, calls):
    job = flow(max_attempts=1).enqueue()
    job.send("answer", "fail")
    assert operations.redrive_from_step(job, "first").skipped == [job.id]
    run_jobs(raise_errors=False)
    with pytest.raises(OperationError, match="'other'"):
        operations.redrive_from_step(job, "other")
    assert get_job(job.id).status == "dead"

    assert operations.redrive_from_step(job, "answer").redriven == [job.id]
    run_jobs()
    assert operations.send_message(job, "answer", SECRET, reason="Approved.")
    run_jobs()

    assert (job.status, calls) == ("completed", ["first", "last", "last"])
    entries = AuditEntry.objects.exclude(subject="").order_by("pk")
    assert [(one.act, one.subject) for one in entries] == [
        ("redrive from step", "answer"),
        ("send message", "answer"),
    ]
    assert SECRET not in str(entries.values_list())


def test_sending_needs_a_permission_for_the_tenant(flow, settings):
    handler = flow()
    own, foreign = (handler.using(tenant=tenant).enqueue() for tenant in (7, 8))
    with pytest.raises(PermissionRequired):
        operations.send_message(own, "answer", user=User.objects.create_user("bob"))
    anna = User.objects.create_user("anna")
    anna.user_permissions.add(anna.user_permissions.model.objects.get(codename="message_job"))
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    assert not operations.send_message(foreign, "answer", user=anna)
    with pytest.raises(OperationError):
        operations.send_message(own, "answer", object(), user=anna)
    assert operations.send_message(own, "answer", user=anna)
