"""``pgjobs_limit``: which jobs start after an override."""

from __future__ import annotations

import json

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import Limit, LimitExhausted
from django_pgjobs.models import AuditEntry
from django_pgjobs.models import Limit as StoredLimit
from django_pgjobs.models.internal import LimitOverride, LimitUse
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db


@pytest.fixture
def started():
    return []


@pytest.fixture
def sync(declare, started):
    @declare(limits=Limit("crm", concurrency=5, by=("account", "region"), per_tenant=True))
    def sync(*, account: int, region: str = "eu") -> None:
        started.append(account)

    return sync


def test_zero_pauses_the_jobs_and_none_removes_the_override(sync, started, capsys):
    sync.enqueue(account=7)

    call_command("pgjobs_limit", "crm", "--concurrency", "0", "--reason", "They are down.")
    run_jobs()
    assert started == []
    call_command("pgjobs_limit", "crm", "--concurrency", "none")
    run_jobs()

    assert started == [7]
    assert AuditEntry.objects.filter(reason="They are down.").count() == 1
    assert capsys.readouterr().err == ""


def test_a_number_that_is_not_given_stays(sync, capsys):
    call_command("pgjobs_limit", "crm", concurrency=0)
    capsys.readouterr()

    call_command("pgjobs_limit", "crm", "--per-period", "100", "--json")

    limit = StoredLimit.objects.get()
    assert (limit.at_a_time_override, limit.per_period_override) == (0, 100)
    out, err = capsys.readouterr()
    assert json.loads(out) == {"limit": "crm", "per_period": 100, "paused": True}
    assert "still paused" in err


@pytest.mark.parametrize(
    ("selection", "expected"),
    [
        ("--tenant 1", [9]),
        ("--tenant 1 --key region=eu --key account=7", [8, 9]),
        ("--tenant 0", [7, 8, 9]),
    ],
)
def test_an_override_applies_only_to_its_tenant_or_key(sync, started, selection, expected):
    for tenant, account in ((1, 7), (1, 8), (2, 9)):
        sync.using(tenant=tenant).enqueue(account=account)

    call_command("pgjobs_limit", "crm", "--concurrency", "0", *selection.split())
    run_jobs()

    assert sorted(started) == expected


def test_resume_ends_the_wait_of_an_exhausted_limit(declare):
    @declare(limits=Limit("api", concurrency=1))
    def call() -> None:
        raise LimitExhausted("api", 3600)

    call.enqueue()
    run_jobs()
    assert LimitUse.objects.filter(gate__contains="exhausted").exists()

    call_command("pgjobs_limit", "api", "--resume")

    assert not LimitUse.objects.filter(gate__contains="exhausted").exists()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("crm", "--concurrency"),
        ("cmr --concurrency 1", "'crm'"),
        ("cmr --concurrency 1 --key 7", "'crm'"),
        ("crm --concurrency -1", "-1"),
        ("crm --concurrency many", "many"),
        ("crm --resume --tenant 1 --key account=7", "region="),
        ("crm --resume --tenant 1 --key account=7 --key region", "region="),
        ("crm --resume --tenant 1 --key account=7 --key account=8 --key region=eu", "region="),
        ("crm --resume --tenant 1 --key account=seven --key region=eu", "seven"),
        ("crm --resume --key account=7 --key region=eu", "tenant"),
    ],
)
def test_a_mistake_changes_nothing(sync, arguments, message):
    with pytest.raises(CommandError, match=message):
        call_command("pgjobs_limit", *arguments.split())

    assert not AuditEntry.objects.exists()
    assert not LimitOverride.objects.exists()
