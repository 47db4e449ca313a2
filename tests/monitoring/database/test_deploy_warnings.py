"""``migrate`` says when the new code changes what stored rows mean, and only then."""

from __future__ import annotations

from datetime import timedelta
from importlib import import_module
from types import SimpleNamespace
from uuid import UUID

import pytest
from django.core.management import CommandError
from django.core.management.sql import emit_post_migrate_signal
from django.db.models import Manager
from django.utils import timezone

from django_pgjobs import JobContext, Limit, Snooze, enqueue_batch
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.monitoring.durations import duration
from django_pgjobs.operations import cancel, change_limit
from django_pgjobs.testing import advance, run_jobs
from tests.management.calls import run
from tests.tiers import sample

pytestmark = pytest.mark.django_db

MODULE = "django_pgjobs.monitoring.database.deploy_warnings"
ACME = UUID("7f1c2a9e-51b0-4c57-9d55-0a8e3b6f4d21")
UNIQUE = {"unique_by": "order_id"}
ONCE = UNIQUE | {"unique_for": "30 days"}
KEYED = {
    "unique": UNIQUE,
    "unique_for": ONCE,
    "debounce": UNIQUE | {"debounce": "1h"},
    "group": {"group_by": "order_id"},
}


@pytest.fixture
def deploy(declare):
    """Return a function that declares the job "shop.bill", in place of its earlier version."""

    def bill(merchant_id, order_id): ...

    def deploy(name="shop.bill", handler=bill, **options):
        registry._definitions.pop("shop.bill", None)
        return declare(name=name, **options)(handler)

    return deploy


@pytest.fixture
def migrate(capsys):
    """Return a function that does what follows the migrations, and returns the warnings."""

    def migrate():
        capsys.readouterr()
        emit_post_migrate_signal(0, False, "default", plan=[])
        return capsys.readouterr().err

    return migrate


def run_recipe(job):
    run("pgjobs_move", job=job.name, tenant=0, to_tenant_by=True)


@pytest.mark.parametrize("secret", ["argument", "step", "message"])
def test_the_recipe_refuses_a_job_with_an_encrypted_value(deploy, settings, secret):
    def bill(context: JobContext, merchant_id, note=""):
        if secret == "step":
            context.step("total", lambda: 12)
            context.sleep("pause", "1h")
        return merchant_id

    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    options = {"handler": bill, "encrypt": ["note"]}
    arguments = {"note": "Overdue"} if secret == "argument" else {}
    old = deploy(**options).enqueue(7, **arguments)
    if secret == "step":
        run_jobs()
    elif secret == "message":
        old.send("approval", "yes")

    with pytest.raises(CommandError, match="refused: 1"):
        run_recipe(deploy(**options, tenant_by="merchant_id"))

    advance("1h")
    assert [run.result for run in run_jobs()] == [7]


class TestANewTenantBy:
    @pytest.mark.parametrize("kind", KEYED)
    def test_a_waiting_job_is_named_with_its_key(self, deploy, migrate, kind):
        old = deploy(**KEYED[kind]).enqueue(7, 1)
        deploy(**KEYED[kind], tenant_by="merchant_id")

        warning = migrate()

        key = "debounced" if kind == "debounce" else "order_id=1"
        for part in ("shop.bill", "tenant_by", f"#{old.id} ", key):
            assert part in warning

    @pytest.mark.parametrize("using", [{"unique_key": "a"}, {"group": "a"}])
    @pytest.mark.parametrize("tenant", [0, 3])
    def test_so_is_one_with_the_callers_key_or_tenant(self, deploy, migrate, using, tenant):
        old = deploy().using(tenant=tenant, **using).enqueue(ACME, 1)
        deploy(tenant_by="merchant_id")

        assert f"#{old.id} ('a' in tenant {tenant})" in migrate()

    def test_a_job_is_found_under_its_former_name(self, deploy, migrate):
        deploy(**UNIQUE).enqueue(7, 1)
        deploy("shop.charge", former_names=["shop.bill"], tenant_by="merchant_id", **UNIQUE)

        assert "shop.charge" in migrate()

    @pytest.mark.parametrize(("tenant", "is_named"), [(0, True), (7, False)])
    def test_unreadable_arguments_count_without_a_tenant(self, deploy, migrate, tenant, is_named):
        deploy(**UNIQUE).using(tenant=tenant).enqueue(7, 1)
        ActiveJob.objects.update(payload={"order_id": 1})
        deploy(**UNIQUE, tenant_by="merchant_id")

        assert bool(migrate()) is is_named

    def test_a_completed_job_is_named_until_its_period_is_over(self, deploy, migrate):
        old = deploy(**ONCE).enqueue(7, 1)
        run_jobs()
        deploy(**ONCE, tenant_by="merchant_id")

        assert f"#{old.id} " in migrate()
        advance("31 days")
        assert migrate() == ""

    @pytest.mark.parametrize("kind", KEYED)
    @pytest.mark.parametrize("merchant", [7, ACME, None])
    def test_callers_who_passed_that_tenant_get_no_warning(self, deploy, migrate, kind, merchant):
        bill = deploy(**KEYED[kind]).using(tenant=merchant)
        bill.enqueue(merchant, 1)
        advance("2h")
        run_jobs()
        bill.enqueue(merchant, 2)
        deploy(**KEYED[kind], tenant_by="merchant_id")

        assert migrate() == ""

    def test_jobs_that_hold_nothing_get_no_warning(self, deploy, migrate):
        deploy(**KEYED["debounce"]).enqueue(7, 1)
        advance("2h")
        run_jobs()
        cancel([deploy(**ONCE).enqueue(7, 2).id])
        deploy().enqueue(7, 3)
        deploy(**ONCE, tenant_by="merchant_id")

        assert migrate() == ""

    def test_the_warning_is_short_and_other_tenants_do_not_crowd_it_out(
        self, deploy, migrate, monkeypatch
    ):
        monkeypatch.setattr(f"{MODULE}._EXAMINED", 4)
        bill = deploy(**UNIQUE)
        for order_id in range(10):
            bill.using(tenant=7 if order_id < 5 else 0).enqueue(7, order_id)
        deploy(**UNIQUE, tenant_by="merchant_id")

        assert migrate().count("#") == 3

    def test_a_check_that_takes_too_long_does_not_fail_migrate(self, deploy, monkeypatch, connect):
        monkeypatch.setattr(f"{MODULE}._TIMEOUT", "50ms")
        deploy(**UNIQUE, tenant_by="merchant_id")
        other = connect()

        with other.transaction():
            other.execute("LOCK job_keys")
            warnings = import_module(MODULE).list_deploy_warnings("default")

        assert ["could not check" in warning for warning in warnings] == [True]

    def test_a_migrate_that_excludes_the_app_checks_nothing(self, deploy, migrate, settings):
        deploy(**UNIQUE).enqueue(7, 1)
        deploy(**UNIQUE, tenant_by="merchant_id")
        settings.DATABASE_ROUTERS = [SimpleNamespace(allow_migrate=lambda *args, **hints: False)]

        assert migrate() == ""

    def test_a_tenant_never_gets_a_key_of_tenant_0(self, deploy):
        deploy(**ONCE).enqueue(7, 1)

        assert deploy(**ONCE, tenant_by="merchant_id").enqueue(8, 1).created


class Rows(Manager):
    """An ORM method that enqueues, as a receiver of ``post_save`` would."""

    def create(self, request, *arguments):
        request.enqueue(*arguments)


def drain():
    for _ in range(4):
        run_jobs()
        advance("1h")
    assert not ActiveJob.objects.exists()


class TestTheRecipe:
    @pytest.mark.parametrize("kind", KEYED)
    def test_waiting_jobs_move_with_their_time(self, deploy, migrate, kind):
        old = deploy(**KEYED[kind]).using(delay="20 days").enqueue(7, 1)
        due_at = ActiveJob.objects.get(pk=old.id).scheduled_at
        remind = deploy(**KEYED[kind], tenant_by="merchant_id")

        for _ in range(2):
            run_recipe(remind)

        assert list(ActiveJob.objects.values_list("tenant_id", "scheduled_at")) == [(7, due_at)]
        assert migrate() == ""
        assert remind.enqueue(7, 1).created is (kind == "group")

    @pytest.mark.parametrize("options", sample([{}, {"atomic": True}, {"debounce": 5}]))
    @pytest.mark.parametrize("first", [None, ConnectionError(), Snooze(60)])
    def test_a_reminder_that_saves_its_row_is_sent_once(self, deploy, migrate, options, first):
        at = timezone.now()
        errors = [first] if first else []
        sent = []

        def send(merchant_id, order_id):
            if errors:
                raise errors.pop()
            sent.append(order_id)
            Rows().create(remind.using(replace=True, at=at), merchant_id, order_id)

        deploy(handler=send, **UNIQUE, **options).using(replace=True, at=at).enqueue(7, 1)
        if first:
            run_jobs(raise_errors=False)
        remind = deploy(handler=send, **UNIQUE, **options, tenant_by="merchant_id")

        run_recipe(remind)

        assert migrate() == ""
        drain()
        assert sent == [1]

    @pytest.mark.parametrize("name", ["shop.bill", "shop.charge"])
    def test_a_pending_job_holds_its_key_once_it_has_completed(self, deploy, migrate, name):
        old = deploy(**ONCE).enqueue(7, 1)
        former_names = [] if name == "shop.bill" else ["shop.bill"]
        charge = deploy(name, **ONCE, former_names=former_names, tenant_by="merchant_id")

        run_recipe(charge)
        drain()

        assert migrate() == ""
        assert charge.enqueue(7, 1).id == old.id

    def test_workflows_go_on_and_no_hook_runs(self, deploy, migrate, declare):
        @declare
        def other(): ...

        bill = deploy(**UNIQUE, on_failure=other)
        other.using(after=bill.enqueue(7, 1)).enqueue()
        waiting = bill.using(after=other.enqueue()).enqueue(7, 2)
        enqueue_batch([bill.prepare(7, 3)], on_success=other.prepare())
        bill = deploy(**UNIQUE, on_failure=other, tenant_by="merchant_id")

        run_recipe(bill)

        assert migrate() == ""
        assert bill.using(replace=True).enqueue(7, 2).id == waiting.id
        drain()
        assert list(CompletedJob.objects.values_list("status", flat=True)) == ["completed"] * 6

    def test_a_workflow_keeps_its_steps_and_messages(self, deploy):
        charged = []

        def bill(context: JobContext, merchant_id, order_id):
            context.step("charge", lambda: charged.append(order_id))
            context.sleep("rest", "5 minutes")

        old = deploy(handler=bill, **UNIQUE).enqueue(7, 1)
        run_jobs()
        old.send("note")

        run_recipe(deploy(handler=bill, **UNIQUE, tenant_by="merchant_id"))

        for model in (JobStep, JobMessage):
            assert set(model.objects.values_list("tenant_id", flat=True)) == {7}
        drain()
        assert (old.status, charged) == ("completed", [1])

    def test_a_group_is_split_and_keeps_its_order(self, deploy):
        def snooze(merchant_id, order_id):
            raise Snooze("1h")

        bill = deploy(handler=snooze, **KEYED["group"])
        first, second, apart = [bill.enqueue(merchant_id, 1) for merchant_id in (7, 7, 8)]
        run_jobs()
        assert (second.status, apart.status) == ("blocked", "blocked")
        bill = deploy(**KEYED["group"], tenant_by="merchant_id")

        run_recipe(bill)
        third = bill.enqueue(7, 1)
        drain()

        ended = CompletedJob.objects.order_by("fence_token").values_list("id", flat=True)
        assert list(ended) == [apart.id, first.id, second.id, third.id]

    def test_a_job_in_a_kept_epoch_is_still_claimed(self, deploy):
        old = deploy(**UNIQUE).enqueue(7, 1)
        ActiveJob.objects.update(epoch=-1)

        run_recipe(deploy(**UNIQUE, tenant_by="merchant_id"))
        run_jobs()

        assert old.status == "completed"

    def test_a_copied_key_holds_for_the_rest_of_its_period(self, deploy, migrate):
        deploy(**ONCE).enqueue(7, 1)
        run_jobs()
        advance("20 days")
        charge = deploy(**ONCE, tenant_by="merchant_id")

        for _ in range(2):
            run_recipe(charge)

        assert migrate() == ""
        assert not charge.enqueue(7, 1).created
        assert charge.enqueue(8, 1).created
        advance("11 days")
        assert charge.enqueue(7, 1).created

    def test_a_key_that_the_tenant_has_taken_since_is_kept(self, deploy, migrate):
        deploy(**ONCE).enqueue(7, 1)
        charge = deploy(**ONCE, tenant_by="merchant_id")
        new = charge.enqueue(7, 1)
        run_jobs()

        run_recipe(charge)

        assert migrate() == ""
        assert charge.enqueue(7, 1).id == new.id

    def test_copied_keys_do_not_hide_a_later_one(self, deploy, migrate, monkeypatch):
        monkeypatch.setattr(f"{MODULE}._EXAMINED", 1)
        deploy(**ONCE).enqueue(7, 1)
        run_jobs()
        charge = deploy(**ONCE, tenant_by="merchant_id")
        run_recipe(charge)
        late = charge.using(tenant=0).enqueue(7, 2)
        run_jobs()

        assert f"#{late.id} " in migrate()


class TestANewPeriod:
    @pytest.fixture
    def limited(self, deploy):
        def limited(**numbers):
            return deploy(limits=Limit("crm", per_tenant=True, **numbers))

        limited(per_day=86_400)
        return limited

    @pytest.mark.parametrize("numbers", [{"per_second": 1}, {"concurrency": 5}])
    @pytest.mark.parametrize(("scope", "named"), [({}, "all jobs"), ({"tenant": 7}, "tenant 7")])
    def test_an_override_of_the_rate_is_named(self, limited, migrate, numbers, scope, named):
        change_limit("crm", per_period=10, **scope)
        limited(**numbers)

        warning = migrate()

        assert "'crm'" in warning
        assert f"10 for {named}" in warning

    def test_a_converted_override_is_shown_as_the_rate_it_will_be(self, limited, migrate):
        change_limit("crm", per_period=172_800, tenant=7)
        limited(per_second=1)
        change_limit("crm", per_period=2, tenant=7)

        assert f"per {duration(timedelta(seconds=1))}: 2 for tenant 7" in migrate()

    def test_a_new_number_gets_no_warning(self, limited, migrate):
        change_limit("crm", per_period=10, tenant=7)
        limited(per_day=1_000)

        assert migrate() == ""

    @pytest.mark.parametrize("scope", [{}, {"tenant": 7}])
    @pytest.mark.parametrize("override", [{"per_period": 0}, {"concurrency": 2}])
    def test_other_overrides_get_no_warning(self, limited, migrate, scope, override):
        change_limit("crm", **override, **scope)
        limited(per_second=1)

        assert migrate() == ""

    @pytest.mark.parametrize("numbers", [{"per_second": 1}, {"concurrency": 5}])
    def test_a_later_deploy_gets_no_warning(self, limited, migrate, numbers):
        change_limit("crm", per_period=10, tenant=7)
        limited(**numbers).enqueue(7, 1)
        run_jobs()

        assert migrate() == ""
