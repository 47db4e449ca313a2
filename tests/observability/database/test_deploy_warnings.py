"""``migrate`` says when the new code changes what stored rows mean, and only then."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from uuid import UUID

import pytest
from django.core.management.sql import emit_post_migrate_signal

from django_pgjobs import Limit, enqueue_batch
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import cancel, change_limit
from django_pgjobs.testing import advance, run_jobs
from tests.docs.blocks import DOCS, blocks_of

pytestmark = pytest.mark.django_db

MODULE = "django_pgjobs.observability.database.deploy_warnings"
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

    def deploy(name="shop.bill", **options):
        registry._definitions.pop("shop.bill", None)

        @declare(name=name, **options)
        def bill(merchant_id, order_id): ...

        return bill

    return deploy


@pytest.fixture
def migrate(capsys):
    """Return a function that does what follows the migrations, and returns the warnings."""

    def migrate():
        capsys.readouterr()
        emit_post_migrate_signal(0, False, "default", plan=[])
        return capsys.readouterr().err

    return migrate


def run_recipe(containing, **names):
    blocks = blocks_of(DOCS / "reference/tenants.md")
    (recipe,) = [block.code for block in blocks if containing in block.code]
    exec(recipe, names)  # noqa: S102


class TestANewTenantBy:
    @pytest.mark.parametrize("kind", KEYED)
    def test_a_waiting_job_is_named_with_its_key(self, deploy, migrate, kind):
        old = deploy(**KEYED[kind]).enqueue(7, 1)
        deploy(**KEYED[kind], tenant_by="merchant_id")

        warning = migrate()

        key = "debounced" if kind == "debounce" else "order_id=1"
        for part in ("shop.bill", "tenant_by", f"#{old.id} ", key):
            assert part in warning

    @pytest.mark.parametrize("using", [{"idempotency_key": "a"}, {"group": "a"}])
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


class TestTheRecipes:
    @pytest.mark.parametrize("kind", KEYED)
    def test_waiting_jobs_move_with_their_time(self, deploy, migrate, kind):
        old = deploy(**KEYED[kind]).using(delay="20 days").enqueue(7, 1)
        due_at = ActiveJob.objects.get(pk=old.id).scheduled_at
        remind = deploy(**KEYED[kind], tenant_by="merchant_id")

        for _ in range(2):
            run_recipe("purge(", remind=remind)

        assert list(ActiveJob.objects.values_list("tenant_id", "scheduled_at")) == [(7, due_at)]
        assert migrate() == ""

    def test_no_hook_runs_and_jobs_in_workflows_stay(self, deploy, declare):
        @declare
        def give_up(): ...

        bill = deploy(**UNIQUE, on_failure=give_up).using(delay="20 days")
        bill.enqueue(7, 1)
        bill.using(after=give_up.using(delay="1d").enqueue()).enqueue(7, 2)
        enqueue_batch([bill.prepare(7, 3)])

        run_recipe("purge(", remind=deploy(**UNIQUE, on_failure=give_up, tenant_by="merchant_id"))

        assert not run_jobs()
        jobs = ActiveJob.objects.of_job("shop.bill")
        assert dict(jobs.values_list("payload__order_id", "tenant_id")) == {1: 7, 2: 0, 3: 0}

    def test_a_copied_key_holds_for_the_rest_of_its_period(self, deploy, migrate):
        deploy(**ONCE).enqueue(7, 1)
        run_jobs()
        advance("20 days")
        charge = deploy(**ONCE, tenant_by="merchant_id")

        for _ in range(2):
            run_recipe("job_keys", charge=charge)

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

        run_recipe("job_keys", charge=charge)

        assert migrate() == ""
        assert charge.enqueue(7, 1).id == new.id

    def test_copied_keys_do_not_hide_a_later_one(self, deploy, migrate, monkeypatch):
        monkeypatch.setattr(f"{MODULE}._EXAMINED", 1)
        deploy(**ONCE).enqueue(7, 1)
        run_jobs()
        charge = deploy(**ONCE, tenant_by="merchant_id")
        run_recipe("job_keys", charge=charge)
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
