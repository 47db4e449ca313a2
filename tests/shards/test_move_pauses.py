"""A tenant's move lifts no pause of a limit, and no other tenant's pause prevents it."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs import Limit
from django_pgjobs.definitions.privacy.encryption import encrypt_arguments, new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.operations import TenantMove, change_limit, change_tenant, pause_tenant
from django_pgjobs.shards import on_shard
from django_pgjobs.testing import run_jobs

from .conftest import ABROAD, layout

pytestmark = pytest.mark.usefixtures("shards")

EXPORTS = Limit("exports", concurrency=1, by="account")
CRM = Limit("crm", concurrency=1, per_tenant=True)


@pytest.fixture(autouse=True)
def export(shards, declare):
    @declare(name="export", limits=[EXPORTS, CRM])
    def export(account): ...

    @declare(name="pay", limits=[Limit("payments", concurrency=1)])
    def pay(): ...

    export.using(tenant=ABROAD).enqueue(3)
    pay.using(tenant=ABROAD + 1).enqueue()
    return export


@pytest.fixture
def move(settings):
    def move(**more):
        settings.PGJOBS = layout(**more)
        return TenantMove(None, ABROAD, source="eu", target="home").run().unfinished

    return move


def change_on_source(name, **options):
    """Change a limit, as before the target was added."""
    with on_shard("eu"):
        change_limit(name, **options)


def test_a_paused_tenant_keeps_its_cap_and_the_end_of_its_pause(move):
    change_tenant(ABROAD, cap=5)
    pause_tenant(ABROAD, until=timezone.now() + timedelta(hours=1))

    move()

    config = TenantConfig.objects.using("home").get()
    assert (config.is_paused, config.cap, bool(config.paused_until)) == (True, 5, True)


def exports_run():
    return [job.name for job in run_jobs()].count("export")


@pytest.mark.parametrize("number", ["concurrency", "per_period"])
@pytest.mark.parametrize("scope", [{}, {"key": 3}], ids=["all", "key"])
def test_a_move_is_refused_until_the_target_has_the_pause(move, scope, number):
    change_on_source("exports", **scope, **{number: 0})

    with pytest.raises(OperationError, match="'exports"):
        move()

    change_limit("exports", **scope, **{number: 0})
    assert move() == 1
    assert exports_run() == 0


@pytest.mark.parametrize("scope", [{}, {"key": 3}], ids=["all", "key"])
def test_a_blocked_job_counts_without_its_code(move, scope):
    change_on_source("exports", concurrency=0, **scope)
    assert exports_run() == 0
    ActiveJob.objects.using("eu").update(job_name="of another codebase")

    with pytest.raises(OperationError, match="'exports"):
        move()


def test_an_encrypted_key_counts_unless_it_is_known_to_differ(move, settings):
    keys = [new_key()]
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": keys}
    jobs = ActiveJob.objects.using("eu").of_job("export")
    job = jobs.get()
    binding = {"job_name": job.job_name, "tenant_id": job.tenant_id}
    jobs.update(payload=encrypt_arguments(job.payload, job.payload, **binding))
    change_on_source("exports", key=4, concurrency=0)

    with pytest.raises(OperationError, match="'exports/4'"):
        move()
    assert move(ENCRYPTION_KEYS=keys) == 1


def test_a_job_whose_key_needs_an_upcast_counts(move, declare):
    @declare(name="new", limits=[EXPORTS], payload_version=2, upcast=lambda version, old: old)
    def new(account): ...

    ActiveJob.objects.using("eu").update(job_name="new", payload={"old_name": 3})
    change_on_source("exports", key=3, concurrency=0)

    with pytest.raises(OperationError, match="'exports/3'"):
        move()


@pytest.mark.parametrize(
    ("name", "options", "runs"),
    [
        ("payments", {"concurrency": 0}, 1),
        ("exports", {"concurrency": 2}, 1),
        ("exports", {"key": 3, "concurrency": 2}, 1),
        ("exports", {"key": 30, "concurrency": 0}, 1),
        ("crm", {"tenant": ABROAD + 1, "concurrency": 0}, 1),
        ("crm", {"tenant": ABROAD, "concurrency": 0}, 0),
    ],
)
def test_other_overrides_do_not_prevent_a_move(move, name, options, runs):
    change_on_source(name, **options)

    assert move() == 1
    assert exports_run() == runs


def test_a_pause_for_all_on_the_target_covers_a_key(move):
    change_on_source("exports", key=3, concurrency=0)
    with on_shard("home"):
        change_limit("exports", concurrency=0)

    assert move() == 1
