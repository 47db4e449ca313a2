"""An erasure ignores the case of letters outside ASCII, even in a database with the C locale."""

from __future__ import annotations

import pytest

from django_pgjobs.models import CompletedJob, JobBatch
from django_pgjobs.operations import Person, erase
from tests import factories
from tests.monitoring.backlogs import old_batch


@pytest.mark.parametrize(
    ("given", "stored", "other"),
    [
        ("änne@example.com", "Änne@example.com", "Anne@example.com"),
        ("JÖRG ÖZ", "Jörg Öz", "Jörg Özil"),
        ("иван петров", "Иван Петров", "Иван Петрович"),
        ("ΝΊΚΟΣ ΠΑΠΆΣ", "Νίκος Παπάς", "Νίκος Παππάς"),
    ],
)
def test_only_the_persons_data_is_erased(db, given, stored, other):
    for text in (stored, other):
        factories.dead_job(payload={"to": text})
        JobBatch.objects.filter(pk=old_batch().pk).update(name=text)

    erase(Person(text=given))

    recipients = {job.payload.get("to") for job in CompletedJob.objects.all()}
    batches = {batch.name for batch in JobBatch.objects.all()}
    assert recipients & {stored, other} == {other}
    assert batches & {stored, other} == {other}
