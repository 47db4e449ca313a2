"""One cause gives one alert with true figures, and what fixes itself gives none."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.monitoring.alerts.ledger import Ledger
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.status import health, lateness
from django_pgjobs.store.maintenance.upkeep import take_leadership
from django_pgjobs.store.monitoring.alerts import save_alerts, take_alerts
from tests import factories
from tests.monitoring.alerts.watching import alerts_within
from tests.monitoring.backlogs import SECOND, ago, blocked, failing, lose_worker, set_up_site


@pytest.fixture
def maintained(connection):
    take_leadership(connection, name="maintenance", leader_id="x", term=3600 * SECOND)
    return connection


@pytest.mark.parametrize("is_inspected", [True, False])
def test_missing_partitions_get_time_and_then_one_alert(maintained, is_inspected):
    factories.JobAttemptFactory(job_id=factories.completed_job().id)
    if is_inspected:
        Inspector().run_once(maintained, batch_size=1)

    assert alerts_within(290, maintained) == []
    (alert,) = alerts_within(900, maintained)
    assert "backup" in alert.detail


def test_the_workers_of_a_host_share_an_alert_that_names_a_job(maintained):
    for name in ("a:1:x", "a:2:x", "b:1:x"):
        lose_worker(name)
    maintained.execute("UPDATE job_workers SET started_at = now() - interval '1 hour'")

    alerts = alerts_within(0, maintained)

    assert ["shop.resize" in one.detail for one in alerts] == [True, True]
    assert alerts[0].started_at < ago(39 * SECOND)


@pytest.mark.parametrize(("queue", "alerts"), [("default", 0), ("other", 1)])
def test_a_worker_that_was_replaced_gets_time_for_its_leases_to_expire(maintained, queue, alerts):
    lose_worker("a:1:x")
    factories.JobWorkerFactory(queues=[queue])

    assert len(alerts_within(80, maintained)) == alerts
    assert len(alerts_within(90, maintained)) == 1


def test_the_first_check_after_a_restart_misses_neither_workers_nor_maintenance(connection):
    before = Ledger()
    assert alerts_within(10, connection, before, ago(60 * SECOND)) == []
    take_alerts(connection, watcher_id="old", term=60 * SECOND)
    save_alerts(connection, before.to_json(), watcher_id="old", term=0 * SECOND)
    lose_worker("a:1:x")

    watcher = Watcher(get_settings())
    watcher.step()
    watcher.resign()

    after = Ledger.from_json(take_alerts(connection, watcher_id="next", term=SECOND).state)
    assert [one.alert for one in after.tracker.incidents.values()] == [None]


def test_the_keys_of_a_breaker_leave_no_gap(maintained):
    factories.BreakerFactory(name="bank")
    for key in ("ann", "bob"):
        factories.BreakerFactory(name=f"bank/{key}", keyed_by="bank", state="open")

    (alert,) = alerts_within(30, maintained)

    assert not any(part in alert.detail for part in ("…", "ann", "bob"))


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (['"bus",null'], "'outbox (bus)'"),
        (['"bus","bus"'], "'outbox (bus, bus)'"),
        (['"hooks","ann.example"'], "'outbox (hooks, …)'"),
        (['"hooks","ann.example","url 3f9c"'], "'outbox (hooks, …)'"),
        (['"bus",null', '"hooks","ann.example"'], "targets: bus, hooks."),
        (['"ann.example",null'], "'outbox …'"),
    ],
)
def test_a_breakers_alert_names_outbox_targets_but_no_address(
    maintained, settings, keys, expected
):
    target = {"BACKEND": "django_pgjobs.outbox.webhooks.Webhooks", "FOR_CUSTOMERS": False}
    settings.PGJOBS = {"OUTBOX": {"bus": target, "hooks": target}}
    factories.BreakerFactory(name="outbox")
    for key in keys:
        factories.BreakerFactory(name=f"outbox/{key}", keyed_by="outbox", state="open")

    (alert,) = alerts_within(30, maintained)

    assert expected in f"{alert.text} {alert.detail}"
    assert "ann.example" not in f"{alert.text} {alert.detail}"


def test_tenants_at_different_gates_are_counted_once_each(connection):
    set_up_site(connection)
    factories.LimitFactory()
    for key, tenant in enumerate([7, 7, 8]):
        blocked(f"limit bank/{key}", tenant_id=tenant)

    assert "2 tenants" in alerts_within(30, connection)[0].detail


@pytest.mark.parametrize(("bound", "count"), [(2, "2+"), (100, "3")])
def test_a_count_that_was_cut_off_says_so(connection, monkeypatch, bound, count):
    set_up_site(connection)
    monkeypatch.setattr(health, "COUNT_AT_MOST", bound)
    monkeypatch.setattr(lateness, "_ATTEMPTS_EACH", 3 * bound)
    for _ in range(3):
        factories.dead_job(fingerprint="dead")
        failing(attempts=3)

    counts = {one.kind: one.text.split()[0] for one in alerts_within(30, connection)}

    assert counts == {"dead_jobs": count, "failing": count}
