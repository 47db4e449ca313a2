"""What is removed from the events of jobs with encrypted arguments, and what monitors get."""

from __future__ import annotations

from datetime import timedelta

import pytest

pytest.importorskip("sentry_sdk")

from django_pgjobs import Backoff, ScheduleOptions
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.sentry.check_ins import build_monitor_config, max_runtime_minutes, monitor_slug
from django_pgjobs.sentry.scrubbing import scrub

pytestmark = pytest.mark.quick


def test_no_free_text_is_left():
    text = {"data": {"secret": "secret"}, "description": "secret", "message": "secret"}
    event = {
        "exception": {"values": [{"type": "ValueError", "value": "secret"}]},
        "message": "secret",
        "fingerprint": ["secret"],
        "tags": {"job.name": "pay", "own": "secret"},
        "contexts": {"own": text, "job": {"id": 7}},
        "breadcrumbs": {"values": [{"level": "info", **text}]},
        "spans": [{"op": "db", "description": "secret", "data": text, "tags": text}],
        **dict.fromkeys(("logentry", "extra", "user", "request"), text),
    }

    scrub(event)

    assert "secret" not in str(event)
    assert event["exception"]["values"][0]["type"] == "ValueError"
    assert (event["tags"], event["contexts"]) == ({"job.name": "pay"}, {"job": {"id": 7}})


def test_long_names_get_distinct_slugs():
    slugs = {monitor_slug(f"{app}.{'x' * 60}") for app in ("shop", "blog")} | {
        monitor_slug("报告")
    }

    assert [0 < len(slug) <= 50 for slug in slugs] == [True] * 3


@pytest.mark.parametrize(
    ("options", "value"),
    [
        ({"cron": "@daily"}, "0 0 * * *"),
        ({"cron": "0 9 * * mon-fri"}, "0 9 * * mon-fri"),
        ({"cron": "0 9 L * *"}, None),
        ({"cron": "* * * * * */5"}, None),
        ({"every": timedelta(hours=2)}, 120),
        ({"every": timedelta(seconds=90)}, None),
    ],
)
def test_only_schedules_that_sentry_can_express_create_a_monitor(options, value):
    config = build_monitor_config(ScheduleOptions(**options))

    assert (config and config["schedule"]["value"]) == value


@pytest.mark.parametrize(
    ("options", "attempts", "minutes"),
    [
        ({"timeout": "3h"}, 1, 185),
        ({"timeout": "3h"}, 2, 380),
        ({"timeout": "5m", "backoff": "1h"}, 3, 150),
        ({"timeout": "5m", "backoff": Backoff(base=1, cap="2h")}, 2, 140),
        ({}, 1, 24 * 60),
        ({"timeout": "36500d"}, 32_000, 7 * 24 * 60),
    ],
)
def test_a_monitor_allows_for_all_attempts(options, attempts, minutes, settings):
    settings.PGJOBS = {"BACKOFF_CAP": "10m"}

    def export():
        pass

    job = JobDefinition(name="export", function=export, **options)

    assert max_runtime_minutes(job, attempts) == minutes
