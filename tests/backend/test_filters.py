"""A filter by argument misses no job silently, and selects none that wasn't meant."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.db import connection
from django.db.models import F, Q

from django_pgjobs.arguments.payloads import ERASED
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import cancel
from django_pgjobs.parsing import parse_id
from tests.app.jobs import collect
from tests.app.tasks import echo
from tests.backend.shop_tasks import export, nudge

pytestmark = pytest.mark.django_db

TOKEN = UUID(int=0xABC)


@pytest.mark.parametrize(
    ("given", "stored", "is_found"),
    [
        ("7", 7, True),
        (7, "7", True),
        ("-7", -7, True),
        (str(TOKEN), TOKEN, True),
        (TOKEN, str(TOKEN), True),
        (["7", "8"], [7, 8], True),
        ("007", 7, False),
        (7, "007", False),
        (True, "1", False),
        ("1", True, False),
    ],
    ids=repr,
)
def test_an_id_is_found_as_text_or_with_its_type(given, stored, is_found):
    collect.enqueue(code=stored)
    filters = [
        {"payload__code": given},
        {"payload__code__in": [given]},
        {"payload__contains": {"code": given}},
    ]

    assert {ActiveJob.objects.filter(**lookup).exists() for lookup in filters} == {is_found}


def test_a_task_is_found_by_the_text_of_an_id():
    nudge.enqueue(1, 7)

    assert ActiveJob.objects.of_job(nudge).filter(payload__order_id="7").exists()


@pytest.mark.parametrize(
    "lookup", [{"payload__order_id": 7}, {"payload__contains": {"order_id": 7}}]
)
def test_a_filter_that_names_no_job_is_refused_if_a_task_has_the_argument(lookup):
    nudge.enqueue(1, 7)
    collect.enqueue(order_id=7)

    with pytest.raises(OperationError, match="order_id"):
        cancel(ActiveJob.objects.filter(**lookup))

    assert ActiveJob.objects.count() == 2


def test_a_filter_that_names_a_job_leaves_the_tasks():
    nudge.enqueue(1, 7)
    collect.enqueue(order_id=7)

    cancel(ActiveJob.objects.of_job(collect).filter(payload__order_id=7))

    assert ActiveJob.objects.get().job_name == nudge.module_path


def ids(jobs):
    return set(jobs.values_list("pk", flat=True))


@pytest.fixture
def report(declare):
    @declare(name="tests.report", former_names=["tests.old_report"])
    def report(reader, layout="csv", ledger=TOKEN, columns=...): ...

    return report


@pytest.mark.parametrize(
    "lookup",
    [
        {"payload__layout": "csv"},
        {"payload__layout__in": ["csv", "tsv"]},
        {"payload__layout__startswith": "c"},
        {"payload__layout__lt": "d"},
        {"payload__contains": {"layout": "csv"}},
        {"payload__contains": {"reader": 1, "layout": "csv", "ledger": TOKEN}},
        {"payload": {"reader": 1, "layout": "csv"}},
    ],
    ids=repr,
)
def test_an_argument_that_was_left_out_has_its_default(report, lookup):
    wanted = {report.enqueue(1).id}
    ActiveJob.objects.update(job_name="tests.old_report")
    wanted |= {report.enqueue(1).id, report.enqueue(1, "csv").id}
    other = report.enqueue(1, "pdf").id
    collect.enqueue(reader=1)

    assert ids(ActiveJob.objects.filter(**lookup)) == wanted
    assert ids(ActiveJob.objects.of_job(report).filter(**lookup)) == wanted
    assert ids(ActiveJob.objects.of_job(report).exclude(**lookup)) == {other}


def test_a_default_that_differs_is_kept_by_exclude(report):
    job = report.enqueue(1)

    for lookup in (
        {"payload__layout": "pdf"},
        {"payload__columns": None},
        {"payload": {"layout": "csv"}},
    ):
        assert ids(ActiveJob.objects.filter(**lookup)) == set()
        assert ids(ActiveJob.objects.exclude(**lookup)) == {job.id}


def test_a_default_is_compared_with_another_argument(report):
    job = report.enqueue("csv")
    report.enqueue("pdf")

    assert ids(ActiveJob.objects.filter(payload__layout=F("payload__reader"))) == {job.id}


def test_a_task_has_its_defaults_too():
    wanted = {parse_id(export.enqueue(1)), parse_id(export.enqueue(1, "csv"))}
    other = parse_id(export.enqueue(1, kind="pdf"))

    assert ids(ActiveJob.objects.of_job(export).filter(payload__kind="csv")) == wanted
    assert ids(ActiveJob.objects.of_job(export).exclude(payload__kind="csv")) == {other}


@pytest.mark.parametrize(
    "lookup",
    [
        {"payload__kind__isnull": False},
        {"payload__has_key": "kind"},
        {"payload__has_keys": ["user_id", "kind"]},
        {"payload__has_any_keys": ["kind", "rows"]},
    ],
    ids=repr,
)
def test_a_filter_asks_whether_a_task_was_passed_an_argument_as_it_asks_a_job(lookup):
    passed = {parse_id(export.enqueue(1, "pdf")), parse_id(export.enqueue(1, kind="csv"))}
    passed.add(collect.enqueue(user_id=1, kind="pdf").id)
    left_out = {parse_id(export.enqueue(1)), collect.enqueue(user_id=1).id}
    jobs = ActiveJob.objects.filter(job_name__in=[export.module_path, collect.name])

    assert ids(jobs.filter(**lookup)) == passed
    assert ids(jobs.exclude(**lookup)) == left_out
    assert ids(jobs.filter(payload__kind__isnull=True)) == left_out
    assert ids(jobs.filter(payload__contained_by={"user_id": 1})) == left_out
    with pytest.raises(OperationError, match="of_job"):
        ids(ActiveJob.objects.filter(**lookup))


def test_so_it_does_about_a_part_of_an_argument_and_about_the_stored_form():
    paged = parse_id(export.enqueue(1, "csv", {"page": 2}))
    whole = parse_id(export.enqueue(1, rows={}))
    jobs = ActiveJob.objects.of_job(export)

    assert ids(jobs.filter(payload__rows__has_key="page")) == {paged}
    assert ids(jobs.filter(payload__rows__page__isnull=True)) == {whole}
    assert ids(jobs.filter(payload__kwargs__has_key="rows", payload__has_key="args")) == {whole}


def test_an_erased_job_has_no_defaults(report):
    report.enqueue(1, "pdf")
    export.enqueue(1, "pdf")
    cancel(ActiveJob.objects.all())
    CompletedJob.objects.update(payload={ERASED: True})

    assert not CompletedJob.objects.of_job(report).filter(payload__layout="csv").exists()
    assert not CompletedJob.objects.of_job(export).filter(payload__kind="csv").exists()
    assert CompletedJob.objects.of_job(export).filter(payload__has_key=ERASED).exists()


@pytest.mark.parametrize(
    ("index", "lookup"),
    [
        ("((payload -> 'layout'))", {"payload__layout": "pdf"}),
        ("USING gin (payload)", {"payload__contains": {"layout": "pdf", "ledger": TOKEN}}),
    ],
)
def test_an_index_serves_a_filter_for_another_value_than_the_default(report, index, lookup):
    with connection.cursor() as cursor:
        cursor.execute(f"CREATE INDEX by_layout ON jobs_active {index}")
        cursor.execute("SET LOCAL enable_seqscan = off")

    assert "by_layout" in ActiveJob.objects.filter(**lookup).order_by().explain()


def test_a_filter_that_names_no_job_is_refused_if_a_task_got_the_keyword():
    job = collect.enqueue(parcel=7)
    echo.enqueue(letter=7)

    assert ids(ActiveJob.objects.filter(payload__parcel=7)) == {job.id}
    with pytest.raises(OperationError, match="letter"):
        ids(ActiveJob.objects.filter(payload__letter=7))


def test_an_argument_that_only_upcast_can_supply_is_refused(declare):
    @declare(payload_version=2, upcast=lambda old, _version: {"doc": old.pop("document"), **old})
    def split(doc=None, page=1): ...

    old = split.enqueue()
    ActiveJob.objects.update(payload={"document": 7, "page": 2}, payload_version=1)
    new = split.enqueue(7)
    jobs = ActiveJob.objects.of_job(split)

    with pytest.raises(OperationError, match="payload_version"):
        ids(jobs.filter(payload__doc=7))
    assert ids(jobs.filter(payload__page=2)) == {old.id}
    either = Q(payload_version=2, payload__doc=7) | Q(payload__document=7)
    assert ids(jobs.filter(either)) == {old.id, new.id}


def test_an_argument_in_a_file_is_refused(report, settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1000}
    job = report.enqueue(1, columns=list(range(1000)))
    export.enqueue(1, rows=list(range(1000)))

    assert ids(ActiveJob.objects.of_job(report).filter(payload__reader=1)) == {job.id}
    with pytest.raises(OperationError, match="file"):
        ids(ActiveJob.objects.of_job(report).filter(payload__columns__contains=[7]))
    with pytest.raises(OperationError, match="file"):
        ids(ActiveJob.objects.of_job(export).filter(payload__rows__contains=[7]))
    assert ids(ActiveJob.objects.of_job(report).filter(payload__has_key="columns")) == {job.id}
    with pytest.raises(OperationError, match="file"):
        ids(ActiveJob.objects.of_job(export).filter(payload__has_key="rows"))
