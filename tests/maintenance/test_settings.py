"""The settings decide which maintenance services run, and with which values."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.maintainer import Maintainer

DAY = timedelta(days=1)


def services_of(**settings):
    maintainer = Maintainer.from_settings(PgJobsSettings(**settings), Registry())
    return {service.name: service for service in maintainer._services}


@pytest.mark.parametrize(
    ("setting", "value", "service", "option"),
    [
        ("partitions_ahead", 3, "partitioner", "days_ahead"),
        ("history_retention", 3 * DAY, "partitioner", "retention"),
        ("history_retention", 3 * DAY, "slot pruner", "retention"),
        ("maintenance_ddl", False, "partitioner", "ddl"),
        ("detach_partitions", True, "partitioner", "detaches"),
        ("backoff_base", timedelta(seconds=7), "reaper", "backoff_base"),
        ("backoff_cap", DAY, "reaper", "backoff_cap"),
        ("lease_duration", DAY, "presence", "lease"),
        ("lease_duration", DAY, "reaper", "lease"),
        ("reaper_interval", timedelta(seconds=7), "reaper", "interval"),
        ("queue_retention", {"mail": DAY}, "history pruner", "queue_retention"),
        ("job_retention", {"pay": DAY}, "history pruner", "job_retention"),
        ("success_retention", {"pay": DAY}, "history pruner", "success_retention"),
    ],
)
def test_a_setting_reaches_its_service(setting, value, service, option):
    assert getattr(services_of(**{setting: value})[service], option) == value


def test_schedules_get_the_default_queue_and_attempts():
    scheduler = services_of(default_queue="main", default_max_attempts=7)["scheduler"]

    assert scheduler.defaults == Defaults(queue="main", max_attempts=7)


def test_the_reaper_knows_whether_workers_have_jobs_on_other_shards():
    assert services_of(shards={"eu": {"NUMBER": 1}})["reaper"].has_shards
    assert not services_of()["reaper"].has_shards


def test_only_quotas_and_index_rebuilds_are_optional():
    fewest = services_of(quotas=False, maintenance_ddl=False).keys()

    assert services_of(quotas=True).keys() - fewest == {"quotas", "backlogs", "reindexer"}
    assert fewest >= {
        "breakers",
        "bulk actions",
        "celery_results",
        "children",
        "epochs",
        "expirer",
        "gate changes",
        "gate pruner",
        "gates",
        "id range keeper",
        "inspector",
        "minutes",
        "pauses",
        "pending",
        "resumer",
        "schedule watch",
        "sequences",
        "stager",
        "statistics",
        "waits",
    }


@pytest.mark.parametrize("listen", [True, False])
def test_without_listen_no_service_notifies_or_keeps_session_state(listen):
    services = services_of(listen=listen)

    assert {getattr(service, "listen", listen) for service in services.values()} == {listen}
    assert ("reindexer" in services) is listen


def test_a_service_runs_before_those_that_depend_on_it():
    position = list(services_of()).index

    assert position("sequences") == 0
    assert max(position("reaper"), position("pauses")) < position("stager")
    assert position("schedule watch") < position("scheduler")
