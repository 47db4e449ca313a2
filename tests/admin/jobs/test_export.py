"""The cells of the job list's CSV file."""

from __future__ import annotations

import csv
import io
import json
from random import Random

import pytest

from django_pgjobs.models import JobAttempt
from tests import factories
from tests.admin.navigation import JOBS

pytestmark = pytest.mark.django_db


def export(client, **query):
    text = client.get(JOBS, query | {"csv": "1"}).getvalue().decode()
    return list(csv.DictReader(io.StringIO(text)))


def incompressible(length):
    return "".join(Random(0).choices("abcdefghijklmnopqrstuvwxyz ", k=length))


def test_a_retrying_job_has_the_error_of_its_last_attempt(operator, viewer):
    job = factories.failed_job(attempt=2)
    attempts = JobAttempt.objects.filter(job_id=job.pk, claim=2)
    attempts.update(error_class="KeyError", error_message="vat_id")

    (full,) = export(operator, status="failed")
    (public,) = export(viewer, status="failed")

    assert (full["error_class"], full["error_message"]) == ("KeyError", "vat_id")
    assert public["error_class"] == "KeyError"
    assert "vat_id" not in str(public)


@pytest.mark.parametrize("length", [10, 12_000])
def test_arguments_are_masked_as_in_the_list_whatever_their_size(operator, length):
    plain = {"note": incompressible(length), "day": {"$date": "2027-01-05"}}
    private = {"password": "hunter2-hunter2", "iban": {"$encrypted": ["5f1c09ab", "gAAAA"]}}
    factories.dead_job(payload=plain | private)

    (row,) = export(operator)

    assert json.loads(row["payload"]) == plain | dict.fromkeys(private, "[redacted]")


def test_a_payload_that_cannot_be_decoded_is_masked_too(operator):
    factories.dead_job(payload={"day": {"$date": "never"}, "password": "hunter2-hunter2"})

    (row,) = export(operator)

    assert ("never" in row["payload"], "hunter2" in row["payload"]) == (True, False)


def test_a_huge_payload_is_cut_to_fit_a_spreadsheet(operator):
    factories.pending_job(payload={"note": incompressible(50_000)})

    (row,) = export(operator)

    assert row["payload"].endswith("…")
    assert 30_000 < len(row["payload"]) < 2**15
