"""A short run of ``make search NAME=celery-kills``, without Redis."""

from __future__ import annotations

import pytest

from tests.celery.kills.effects import OURS, SCENARIOS, Shop
from tests.celery.kills.running import run_kills
from tests.fixtures.database import url_of
from tests.tiers import sample

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("worker", sample(["celery", "pgjobs_worker"]))
def test_no_task_is_lost_and_every_chord_body_runs_while_workers_are_killed(
    connection, tmp_path, worker
):
    report = run_kills(
        url_of(connection), tmp_path, tasks=200, worker=worker, workers=2, most_kills=2
    )

    print((tmp_path / "workers.log").read_text()[-10_000:])
    assert report.kills
    assert (report.missing, report.wrong) == (set(), set())
    assert (report.dead_jobs, report.unfinished_jobs) == (0, 0)
    assert report.broken == set()


@pytest.mark.parametrize("scenario", sample(["errors", "crashes", "lost_worker"]))
def test_mishaps_have_the_effects_that_they_have_on_a_broker(processes, scenario):
    shop = Shop(processes, OURS)

    expected = SCENARIOS[scenario](shop)

    assert shop.settle(expected) == expected
