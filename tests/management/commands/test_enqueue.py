"""``pgjobs_enqueue``."""

from __future__ import annotations

import json
from datetime import date
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.testing import run_jobs
from tests.admin.rows import worker

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("tables")]


@pytest.fixture(autouse=True)
def _invoice(declare):
    @declare(name="shop.jobs.invoice")
    def invoice(order: int, code: str = "", day: date | None = None):
        return repr((order, code, day))


def enqueue(*arguments, **options):
    out = StringIO()
    call_command("pgjobs_enqueue", *arguments, json=True, stdout=out, stderr=StringIO(), **options)
    return json.loads(out.getvalue())


@pytest.mark.parametrize(
    "arguments",
    [
        ["order=7", "code=007=", "day=2027-01-31"],
        ["order=7,", "code=007=", "day=2027-01-31,"],
        ['{"order": "7", "code": "007=", "day": "2027-01-31"}'],
        [" {'order': 7}", "code=007=", '{"day": {"$date": "2027-01-31"}}'],
    ],
)
def test_arguments_are_read_by_their_annotations(arguments):
    assert enqueue("invoice", *arguments)["job"] == "shop.jobs.invoice"

    assert run_jobs()[0].result == repr((7, "007=", date(2027, 1, 31)))


def test_options_are_applied_and_the_log_has_no_arguments():
    flags = "--tenant 7 --queue mail --priority -2 --at 2h --tag a,b --unique-key k"

    first, second = (
        enqueue("invoice", "order=88412", *flags.split(), reason="Lost.") for _ in range(2)
    )

    job, entry = ActiveJob.objects.get(), AuditEntry.objects.earliest("pk")
    assert (first["id"], first["created"], second["id"], second["created"]) == (
        (job.pk, True, job.pk, False)
    )
    assert (job.tenant_id, job.queue_name, job.priority, job.status) == (
        7,
        "mail",
        -2,
        "scheduled",
    )
    times = {"enqueued_for": job.scheduled_at.timestamp()}
    assert job.meta == {"tags": ["a", "b"], "reruns": times}
    assert (entry.act, entry.tenants, entry.reason) == ("enqueue job", [7], "Lost.")
    assert entry.details == {"ids": [job.pk], "created": True}


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("invoise order=1", "shop.jobs.invoice"),
        ("invoice", "order"),
        ("invoice 7", "'7'"),
        ("invoice order=x", "order"),
        ("invoice ordre=1", "'order'"),
        ("invoice order=1 order=2", "'order'"),
        ("invoice {order", "shop.jobs.invoice"),
        ("invoice {1:2}", "shop.jobs.invoice"),
        ("invoice order=1 --priority 99999", "99999"),
        ("invoice order=1 --priority high", "not a number"),
        ("invoice order=88,412", "88412, without"),
        ("invoice order=1 --queue a,b", "a,b"),
    ],
)
def test_a_mistake_is_named_and_nothing_is_enqueued(line, named):
    with pytest.raises(CommandError, match=named):
        enqueue(*line.split())

    assert not ActiveJob.objects.exists()
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize("text", ["order=7\n\ncode=a b,\n", '{"order": 7,\n"code": "a b,"}'])
def test_arguments_are_read_from_standard_input(monkeypatch, text):
    monkeypatch.setattr("sys.stdin", StringIO(text))

    enqueue("invoice,", "-")

    assert ActiveJob.objects.get().payload == {"order": 7, "code": "a b,"}


def notes_of(line):
    err = StringIO()
    call_command("pgjobs_enqueue", *line.split(), stdout=StringIO(), stderr=err)
    return err.getvalue()


def test_the_parsed_input_is_shown_with_warnings():
    worker(queues=["default"])

    usual = notes_of("invoice code=hi, --at now order=007")
    odd = notes_of("invoice order=7 --at 2020-01-06 --queue emial")

    assert "code='hi,', order=7" in usual
    for warning in ("2020-01-06", "past", "No worker"):
        assert (warning in usual, warning in odd) == (False, True)


def test_private_arguments_are_not_shown(monkeypatch, settings):
    monkeypatch.setattr("sys.stdin", StringIO("order=88412"))
    assert "order=<int>" in notes_of("invoice -")

    settings.PGJOBS = {"ENCRYPT": True, "ENCRYPTION_KEYS": ["A" * 43 + "="]}
    assert "order=<int>" in notes_of("invoice order=88412")
