"""At a shared limit, priority decides the order. A strict worker and a waiting job say so."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.startup_checks import StartupChecks
from tests import factories
from tests.monitoring.backlogs import blocked, problems_of, site
from tests.worker.options import worker_options

__all__ = ["site"]

SMS = Limit("sms", per_day=1)
WARNING = "The queues 'critical', 'default' share the limit 'sms'"


def send():
    pass


@pytest.mark.parametrize(
    ("of_job", "of_worker", "warns"),
    [
        ({}, {}, True),
        ({"priority": 5}, {}, False),
        ({"queue": "default"}, {}, False),
        ({"limits": Limit("sms", per_day=1, per_tenant=True)}, {}, False),
        ({}, {"is_strict": False}, False),
        ({}, {"queues": {"critical": 1, "mail": 1}}, False),
    ],
)
def test_a_strict_worker_warns_of_equal_priorities(declare, caplog, of_job, of_worker, warns):
    declare(name="campaign", limits=SMS)(send)
    declare(name="code", **{"queue": "critical", "limits": SMS, **of_job})(send)
    strict = {"queues": {"critical": 1, "default": 1}, "is_strict": True}
    options = worker_options(**strict | of_worker)

    StartupChecks(worker_id="w", options=options, maintains=True, sends_alerts=False).run([])

    assert caplog.text.count("share the limit") == caplog.text.count(WARNING) == warns


def test_a_job_in_line_is_told_that_priority_decides(db, declare):
    campaign = declare(name="campaign", limits=SMS)(send)
    code = declare(name="code", queue="critical", limits=SMS)(send)
    campaign.enqueue()
    first = campaign.enqueue()
    run_jobs()
    behind = code.enqueue()
    run_jobs()

    assert "priority decides" in " ".join(diagnose(behind.id).reasons)
    assert "priority" not in " ".join(diagnose(first.id).reasons)


@pytest.mark.parametrize("queue", ["default", "critical"])
def test_a_problem_advises_priorities_if_queues_share_its_limit(site, queue):
    factories.LimitFactory()
    blocked("limit bank")
    blocked("limit bank", queue_name=queue)

    (problem,) = problems_of(site)

    assert ("priority" in problem.detail) == (queue == "critical")
