"""The check of stored schedules: arguments that no longer fit, and duplicates of declared ones."""

from __future__ import annotations

import pytest
from cryptography.fernet import Fernet

from django_pgjobs import job, schedule
from django_pgjobs.checks import check_stored_schedules
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations import put_schedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from tests import factories

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _own_registry(monkeypatch):
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    monkeypatch.setattr(registry, "_schedules", {})


def check():
    return {one.obj: one.msg for one in check_stored_schedules(databases=["default"])}


def store(name, **fields):
    defaults = {"job_name": "tests.report", "cron_expression": "0 6 * * 1-5", "payload": {}}
    return factories.CronScheduleFactory(name=name, **defaults | fields)


def declare(**options):
    @job(name="tests.report", **options)
    def report(kind: str = "short") -> None: ...

    return report


def test_arguments_that_no_longer_fit_get_one_warning(django_assert_max_num_queries):
    declare()
    store("a", payload={"kind": "long"})
    for tenant in range(1, 21):
        store("b", tenant_id=tenant, payload={"size": "private"})
    store("paused", payload={"length": 1}, enabled=False)

    with django_assert_max_num_queries(4):
        ((subject, text),) = check().items()

    assert subject == "Schedule 'b' and 19 more"
    assert "size" in text
    assert "private" not in text


def test_arguments_fit_if_an_upcast_converts_them():
    declare(payload_version=2, upcast=lambda arguments, version: {"kind": arguments["size"]})
    store("converted", payload={"size": "long"})
    store("unconvertible", payload={"length": "long"})
    store("no object", payload=[1])

    assert set(check()) == {"Schedule 'unconvertible'", "Schedule 'no object'"}


@pytest.mark.parametrize("kept", [0, 1])
def test_encrypted_arguments_pass_with_or_without_the_key(settings, kept):
    keys = [Fernet.generate_key().decode()]
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys}
    report = declare(encrypt=["kind"], cron="@daily")
    put_schedule(report, name="own", cron="@daily", arguments={"kind": "long"})
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys[:kept]}

    assert not check()


def test_a_stored_schedule_that_the_code_also_declares_is_named():
    schedule(declare(), name="in code", cron="0 6 * * mon-fri", timezone="UTC")
    store("same")
    store("same by default", payload={"kind": "short"})
    store("other arguments", payload={"kind": "long"})
    store("other days", cron_expression="0 6 * * *")
    store("other zone", timezone="Europe/London")
    store("other queue", queue_name="mail")
    store("other tenant", tenant_id=7)
    store("paused", enabled=False)
    store("invalid", timezone="Nowhere")

    found = check()

    assert set(found) == {"Schedule 'same'", "Schedule 'same by default'"}
    assert "'in code'" in found["Schedule 'same'"]


def test_pausing_the_declared_schedule_resolves_the_duplicate():
    declare(cron="0 6 * * 1-5", timezone="UTC")
    store("same")
    synchronize(registry)
    assert check()

    CronSchedule.objects.exclude(owner="").update(enabled=False)

    assert not check()
