"""An erasure works on an earlier release's schema, as in a project's data migration."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.models import JobBatch
from django_pgjobs.operations import Person, erase
from tests.app.jobs import noop
from tests.releases.schemas import revert_to_previous_release


@pytest.fixture
def released_schema(db):
    revert_to_previous_release()


def test_a_batch_name_is_erased_and_a_longer_one_is_reported(released_schema):
    enqueue_batch([noop.prepare()], name="Jane Doe")
    other = enqueue_batch([noop.prepare()], name="Jane Doerr")

    done = erase(Person(text="Jane Doe"))

    kept = JobBatch.objects.filter(name__contains="Jane").values_list("pk", flat=True)
    assert list(kept) == [other.id]
    assert done.uncertain_records == [f"job_batches {other.id}"]
