"""``enqueue_old_version`` writes the job that earlier code would have."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import enqueue_old_version, run_jobs

pytestmark = pytest.mark.django_db


@pytest.fixture
def render(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    def upcast(arguments, version):
        arguments["doc_id"] = arguments.pop("document_id")
        return arguments

    @declare(
        payload_version=2,
        upcast=upcast,
        queue="slow",
        tenant_by="shop",
        unique_by="doc_id",
        encrypt=["note"],
    )
    def render(*, doc_id: int, shop: int, note: str = ""):
        return doc_id

    return render


def test_the_old_arguments_are_stored_and_upcast_by_the_worker(render):
    job = enqueue_old_version(render.using(priority=3), 1, document_id=7, shop=5, note="private")

    row = ActiveJob.objects.get()
    assert (row.payload_version, row.queue_name, row.priority, row.tenant_id) == (1, "slow", 3, 5)
    assert row.payload["document_id"] == 7
    assert "private" not in str(row.payload)
    run_jobs()
    assert job.result == 7


def test_a_key_applies_if_the_job_has_its_arguments(render):
    old = enqueue_old_version(render, 1, doc_id=7, shop=5)

    assert render.enqueue(doc_id=7, shop=5).id == old.id


@pytest.mark.parametrize("version", [0, 3, "1"])
def test_a_version_that_the_job_never_had_is_an_error(render, version):
    with pytest.raises(ValueError, match=repr(version)):
        enqueue_old_version(render, version, document_id=7)
