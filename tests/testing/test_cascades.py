"""One call of ``run_jobs`` also runs what follows from the cancellation of a dependent job."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db


def test_its_hook_runs(declare):
    @declare()
    def alert(): ...

    @declare(on_failure=alert)
    def pay(): ...

    approval = alert.enqueue()
    pay.using(after=approval).enqueue()
    approval.cancel()

    assert [run.name for run in run_jobs()] == [alert.name]


def test_the_callback_of_its_batch_runs(declare):
    @declare()
    def note(text: str): ...

    approval = note.enqueue("approval")
    first = enqueue_batch([note.using(after=approval).prepare("first")])
    enqueue_batch([note.using(after=first).prepare("second")], always=note.prepare("callback"))
    approval.cancel()

    assert [run.arguments for run in run_jobs()] == [{"text": "callback"}]
