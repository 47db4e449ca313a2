"""An erasure works on the last release's schema, as in a project's data migration."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import enqueue_batch
from django_pgjobs.migrations._sql import FOLDER, run_script
from django_pgjobs.models import JobBatch
from django_pgjobs.operations import Person, erase
from tests.app.jobs import noop
from tests.releases.catalog import CHECKSUMS


@pytest.fixture
def released_schema(db):
    for path in sorted(FOLDER.glob("*.down.sql"), reverse=True):
        if f"sql/{path.name}" not in CHECKSUMS:
            run_script(connection, path.read_text())


def test_a_batch_name_is_erased_and_a_longer_one_is_reported(released_schema):
    enqueue_batch([noop.prepare()], name="Jane Doe")
    other = enqueue_batch([noop.prepare()], name="Jane Doerr")

    done = erase(Person(text="Jane Doe"))

    kept = JobBatch.objects.filter(name__contains="Jane").values_list("pk", flat=True)
    assert list(kept) == [other.id]
    assert done.uncertain_records == [f"job_batches {other.id}"]
