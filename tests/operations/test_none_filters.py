"""An explicit None for a tenant or a batch is refused. Leaving it out isn't."""

from __future__ import annotations

import copy
import pickle
from dataclasses import asdict, replace

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter, bulk
from tests import factories
from tests.app.jobs import noop

KINDS = [UnfinishedFilter, UnsuccessfulFilter]


@pytest.mark.parametrize("name", ["tenant", "batch"])
@pytest.mark.parametrize("kind", KINDS)
class TestAnExplicitNone:
    @pytest.mark.parametrize("others", [{"job": "pay"}, {"all": True}])
    def test_is_refused(self, kind, name, others):
        with pytest.raises(OperationError, match=f"{name} is None"):
            kind(**others, **{name: None})


def test_a_command_refuses_none_and_cancels_nothing(db):
    for tenant in (1, 2):
        noop.using(tenant=tenant).enqueue()

    with pytest.raises(CommandError, match="tenant is None"):
        call_command("pgjobs_cancel", job=noop, tenant=None)

    assert ActiveJob.objects.count() == 2


@pytest.mark.parametrize("action", ["pause", "resume", "run"])
def test_an_action_on_schedules_refuses_none(db, action):
    factories.CronScheduleFactory(name="digest", tenant_id=1)

    with pytest.raises(CommandError, match="tenant is None"):
        call_command("pgjobs_schedules", "digest", tenant=None, **{action: True})


class TestWhatStaysAllowed:
    @pytest.mark.parametrize(
        "wanted",
        [
            UnfinishedFilter(job="pay", since=None, queue=None),
            UnfinishedFilter(tenant=0),
            UnsuccessfulFilter(job="pay"),
            UnsuccessfulFilter(fault="site"),
        ],
    )
    def test_a_filter_can_be_copied(self, wanted):
        copies = [
            replace(wanted),
            copy.copy(wanted),
            copy.deepcopy(wanted),
            pickle.loads(pickle.dumps(wanted)),  # noqa: S301
            type(wanted)(**asdict(wanted)),
        ]

        assert {*copies} == {wanted}
        assert [one.batch for one in copies] == [None] * 5
        assert replace(wanted, queue="email").tenant == wanted.tenant

    def test_a_bulk_action_without_a_tenant_runs(self, db):
        factories.dead_job(job_name="pay", tenant_id=1)

        bulk.work_on(operations.start_bulk_action("purge", UnsuccessfulFilter(job="pay")))

        assert not CompletedJob.objects.exists()

    def test_a_command_may_leave_the_tenant_out(self, db):
        noop.using(tenant=1).enqueue()
        factories.CronScheduleFactory(name="digest", tenant_id=1)

        call_command("pgjobs_cancel", job=noop, queue=None)
        call_command("pgjobs_schedules", "digest", pause=True)

        assert not ActiveJob.objects.exists()
        assert not CronSchedule.objects.get().enabled

    @pytest.mark.parametrize("name", ["pgjobs_list", "pgjobs_schedules"])
    def test_a_command_that_only_reads_takes_none(self, db, capsys, name):
        noop.using(tenant=1).enqueue()
        factories.CronScheduleFactory(job_name=noop.name, tenant_id=1)

        call_command(name, tenant=None, json=True)

        assert noop.name in capsys.readouterr().out
