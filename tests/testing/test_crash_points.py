"""A test doesn't silently simulate another crash than the one that it names."""

from __future__ import annotations

import pytest

from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop


@pytest.mark.django_db
def test_an_unknown_crash_point_gets_a_warning(caplog):
    noop.enqueue()

    (run,) = run_jobs(crash_after="cursor")

    assert run.outcome == "lost"
    assert "'cursor'" in caplog.text
