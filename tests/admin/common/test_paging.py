"""Every list reaches every row, even if 5,000 of them have the same name."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.admin.common import timeouts
from django_pgjobs.admin.gates import batch_pages
from django_pgjobs.models import JobBatch
from django_pgjobs.models.internal import JobDependency
from django_pgjobs.models.steps import JobMessage
from tests import factories
from tests.admin.conftest import url
from tests.admin.navigation import next_of

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

ROWS = 5_000
NEXT_ID = "nextval('jobs_id')"


@pytest.fixture(autouse=True)
def _no_timeout(monkeypatch):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")


def multiply(row, **changes):
    """Copy the only row of a table. ``changes`` are SQL, in which ``n`` runs from 2 to 5,000."""
    table = row._meta.db_table
    columns = [field.column for field in row._meta.concrete_fields if not field.generated]
    values = ", ".join(changes.get(name, name) for name in columns)
    with connection.cursor() as cursor:
        cursor.execute(
            f"INSERT INTO {table} ({', '.join(columns)}) "
            f"SELECT {values} FROM {table}, generate_series(2, {ROWS}) AS n"
        )


def last_page(client, path, **before_last):
    """Open the last page but one, and follow its link."""
    response = client.get(next_of(client.get(path, before_last)))
    assert next_of(response) is None
    return response


def test_schedules_have_pages_and_are_found_by_tenant(viewer):
    multiply(factories.CronScheduleFactory(name="report", tenant_id=1), id="-n", tenant_id="n")
    factories.CronScheduleFactory(name="other")

    def tenants_of(response):
        return [line.schedule.tenant_id for line in response.context["schedules"]]

    last = last_page(viewer, url("cronschedule"), q="report", p=49)
    assert tenants_of(last) == list(range(4_901, ROWS + 1))
    for text in ("341", "tenant:341"):
        assert tenants_of(viewer.get(url("cronschedule"), {"q": text})) == [341]


def test_workers_have_pages_and_all_are_counted(viewer):
    multiply(
        factories.JobWorkerFactory(worker_id="a:1:0001"),
        worker_id="'a:1:' || to_char(n, 'fm0000')",
    )

    last = last_page(viewer, url("jobworker"), p=49).context

    assert last["workers"][-1].worker_id == "a:1:5000"
    assert "5000" in last["heading"]


def test_the_jobs_of_a_worker_have_pages(viewer):
    worker = factories.JobWorkerFactory()
    job = factories.running_job(worker=worker.pk)
    multiply(job, id="id + n")

    last = last_page(viewer, url("jobworker", "change", worker.pk), p=24)

    assert last.context["jobs"][-1].pk == job.pk + ROWS


def test_error_groups_have_pages(viewer):
    multiply(
        factories.JobAttemptFactory(job_id=1, fingerprint="0001"),
        job_id="n",
        fingerprint="to_char(n, 'fm0000')",
    )
    # This would come first on the page before, if the extra row weren't dropped by frequency.
    factories.dead_job(fingerprint="4901")

    before = viewer.get(url("jobattempt", "errors"), {"p": 49})
    rows = before.context["rows"] + viewer.get(next_of(before)).context["rows"]

    assert [int(row.group.fingerprint) for row in rows] == list(range(4_801, ROWS + 1))


def test_breakers_have_pages_and_a_search(viewer):
    key = factories.BreakerFactory(name="bank/0001", keyed_by="bank", state="open")
    multiply(key, name="'bank/' || to_char(n, 'fm0000')")
    factories.BreakerFactory(name="bank")

    last = last_page(viewer, url("limit"), q="bank/", breakers=49)

    assert last.context["breakers"][-1].breaker.name == "bank/5000"


def test_any_key_of_a_limit_is_found(viewer):
    for name in ("api", "bank", "unused"):
        factories.LimitFactory(name=name)
    multiply(
        factories.ActiveJobFactory(status="blocked", held_by="limit bank/x"),
        id=NEXT_ID,
        held_by="'limit api/' || n",
    )

    def keys_of(path, **query):
        return [line.row.key for line in viewer.get(path, query).context["limits"]]

    assert keys_of(url("limit"), q="999") == ["999"]
    assert keys_of(url("limit", "change", "bank")) == ["x"]
    assert keys_of(url("limit", "change", "unused")) == [""]
    assert len({*keys_of(url("limit")), *keys_of(url("limit"), p=2)}) == 200


def test_groups_have_pages_and_a_search(viewer):
    multiply(
        factories.ActiveJobFactory(status="blocked", held_by="group 1/a"),
        id=NEXT_ID,
        held_by="'group ' || n || '/a'",
    )

    assert "tenant 999<" in last_page(viewer, url("limit"), groups=249).text
    assert viewer.get(url("limit"), {"q": "4321"}).context["groups"] == [
        ("group 4321/a", "4321", "a", 1)
    ]


def test_unfinished_batches_have_pages(viewer):
    multiply(
        JobBatch.objects.create(id=1, name="import", created_at=factories.server_now()), id="n"
    )
    multiply(factories.pending_job(batch_id=1), id=NEXT_ID, batch_id="n")

    last = last_page(viewer, url("jobbatch"), before=101)

    assert [line.row.id for line in last.context["batches"]] == list(range(50, 0, -1))


def test_a_batch_is_reached_behind_many_chains(viewer, monkeypatch):
    monkeypatch.setattr(batch_pages, "_SCANNED", 3)
    JobBatch.objects.create(id=1, name="import", created_at=factories.server_now())
    for number in (1, 2, 3):
        factories.pending_job(batch_id=number)

    assert [line.name for line in last_page(viewer, url("jobbatch")).context["batches"]] == [
        "import"
    ]


def test_busy_tenants_have_pages_and_the_full_list_has_the_rest(viewer):
    multiply(factories.pending_job(tenant_id=1), id=NEXT_ID, tenant_id="n")

    second = viewer.get(next_of(viewer.get(url("tenantconfig"))))

    assert second.context["tenants"][0].row.tenant_id == 51
    assert "?tenant=5000" in last_page(viewer, url("tenantconfig"), q="", after=4_800).text


def test_the_settings_of_tenants_have_pages(viewer):
    multiply(factories.TenantConfigFactory(tenant_id=0), tenant_id="n")

    assert "?tenant=5000" in last_page(viewer, url("tenantconfig"), settings=99).text
    assert next_of(viewer.get(url("tenantconfig"), {"q": ""}))


def test_the_error_of_the_oldest_attempt_is_reached(viewer):
    job = factories.pending_job()
    multiply(factories.JobAttemptFactory(job_id=job.pk, error_class="KeyError"), claim="n")
    path = url("activejob", "change", job.pk)

    assert "?attempts=50&amp;claim=1#" in last_page(viewer, path, attempts=49).text
    assert viewer.get(path, {"attempts": 50, "claim": 1}).context["failure"].claim == 1


def test_dependents_have_pages(viewer):
    job = factories.completed_job(batch_id=-1)
    first = JobDependency.objects.create(
        job_id=job.pk + 1, parent_id=job.pk, is_batch=False, wants="success"
    )
    multiply(first, job_id="parent_id + n")

    last = last_page(viewer, url("completedjob", "change", job.pk), relatives=124)

    assert last.context["relatives"].direct[-1].link.id == job.pk + ROWS


def test_unread_messages_have_pages(viewer):
    job = factories.pending_job()
    first = JobMessage.objects.create(
        job_id=job.pk, tenant_id=0, sent_at=job.created_at, is_new=False, name="0001", payload="1"
    )
    multiply(first, name="to_char(n, 'fm0000')")

    last = last_page(viewer, url("activejob", "change", job.pk), messages=49)

    assert last.context["steps"][-1].name == "5000"


def test_the_audit_log_opens_on_what_people_did(viewer):
    entry = factories.AuditEntryFactory(actor="anna")
    multiply(entry, id="id + n", actor="'the system'")

    opening = viewer.get(url("auditentry")).context

    assert opening["rows"] == [(entry, None)]
    assert opening["actors"] == ["anna", "the system"]
    assert (
        len(last_page(viewer, url("auditentry"), who="", before=entry.pk + 201).context["rows"])
        == 100
    )
    assert viewer.get(url("auditentry"), {"q": "Anna"}).context["rows"] == [(entry, None)]


def test_an_audit_entry_links_to_all_its_jobs(viewer):
    entry = factories.AuditEntryFactory(details={"ids": list(range(1, 201))})

    assert "#200<" in viewer.get(url("auditentry", "change", entry.pk)).text


def test_invalid_pages_and_searches_are_no_errors(viewer):
    factories.LimitFactory()
    for model in ("cronschedule", "jobworker", "limit", "tenantconfig"):
        for text in ("-1", "\0%", "9" * 18, "9" * 19):
            for name in ("p", "q"):
                assert viewer.get(url(model), {name: text}, follow=True).status_code == 200
