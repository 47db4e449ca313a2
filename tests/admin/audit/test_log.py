"""The audit log in the admin: its labels, the origin of actions, and the CSV export."""

from __future__ import annotations

import csv
import socket

import pytest

from django_pgjobs.models import AuditEntry
from django_pgjobs.operations import bulk
from django_pgjobs.operations.actions import pause
from django_pgjobs.operations.filters import UnfinishedFilter
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


def rows_of(response):
    return list(csv.DictReader(line.decode() for line in response.streaming_content))


@pytest.mark.parametrize(
    ("action", "subject", "ids", "expected"),
    [
        ("cancel jobs", "", [108], "cancelled job #108"),
        ("cancel jobs", "108", [], "asked to cancel job #108"),
        ("cancel jobs", "", [1, 2, 3, 4], "cancelled jobs #1, #2, #3 …"),
        ("cancel jobs", "1, 2 …", [], "asked to cancel jobs #1, #2 …"),
        ("cancel jobs", "tenant:7", [], "asked to cancel jobs (Tenant 7)"),
        ("redrive jobs", "status:dead job:a.b since:2025-01-01", [], "retried jobs (dead, a.b)"),
        ("cancel jobs", "", [], "cancelled jobs"),
        ("stop to cancel jobs", "108", [], "stopped cancelling jobs #108"),
        ("pause queue", "108", [], "paused queue 108"),
    ],
)
def test_a_job_id_does_not_read_like_a_count(viewer, action, subject, ids, expected):
    factories.AuditEntryFactory(act=action, subject=subject, details={"ids": ids})

    assert f">{expected}</a>" in viewer.get(url("auditentry")).text


def test_a_job_is_found_as_the_log_prints_it_and_as_the_original_of_a_clone(viewer):
    cancel = factories.AuditEntryFactory(act="cancel jobs", subject="", details={"ids": [52377]})
    clone = factories.AuditEntryFactory(act="clone job", details={"ids": [52400], "of": 52377})
    tagged = factories.AuditEntryFactory(reason="See #billing.")

    def found(text):
        return [entry for entry, _ in viewer.get(url("auditentry"), {"q": text}).context["rows"]]

    assert found("#52377") == found("52377") == [clone, cancel]
    assert found("#52400") == [clone]
    assert found("#billing") == [tagged]


def test_the_origin_is_the_client_ip_address_or_else_the_hostname(admin_client):
    admin_client.post(
        url("tenantconfig", "add"),
        {"tenant_id": 7, "quota_weight": 10, "priority_boost": 0},
        REMOTE_ADDR="10.0.3.7",
        HTTP_X_FORWARDED_FOR="6.6.6.6",
    )
    pause(None, "email")

    origins = AuditEntry.objects.order_by("pk").values_list("origin", flat=True)
    assert list(origins) == ["admin, 10.0.3.7", socket.gethostname()]
    assert "admin, 10.0.3.7" in admin_client.get(url("auditentry")).text


@pytest.mark.slow
def test_the_csv_has_all_matching_entries_and_escapes_formulas(admin_client):
    entries = AuditEntry.objects.bulk_create(
        AuditEntry(actor="anna", act="pause queue", subject="a", reason="=1+1")
        for _ in range(1_001)
    )
    pause(None, "email")
    assert "?who=anna&amp;csv=1" in admin_client.get(url("auditentry"), {"who": "anna"}).text

    rows = rows_of(admin_client.get(url("auditentry"), {"who": "anna", "csv": 1}))

    assert [int(row["id"]) for row in rows] == [entry.pk for entry in reversed(entries)]
    assert rows[0]["reason"] == "'=1+1"


def test_the_csv_needs_the_permission_to_view_the_log(client_of):
    assert client_of("view_activejob").get(url("auditentry"), {"csv": 1}).status_code == 403


def test_a_bulk_action_is_found_by_job_id_and_exported_with_its_actual_count(admin_client):
    job = factories.pending_job()
    act = bulk.ask(None, "cancel", UnfinishedFilter(), reason="Wrong file.", total=12)
    bulk.work_on(act.pk)
    pause(None, "email")

    rows = rows_of(
        admin_client.get(url("auditentry"), {"q": job.pk, "what": "cancel jobs", "csv": 1})
    )

    assert [(row["id"], row["jobs"]) for row in rows] == [(str(act.pk), "1")]
