"""The guides' recipes have the same effects under each of ``CONDITIONS``, or fail loudly.

To add a recipe, write one test with ``@recipe``.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace

import pytest
from django.core.mail import send_mail
from django.utils import timezone

from django_pgjobs import JobContext, Limit
from django_pgjobs.exceptions import OperationError
from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.operations import cancel, change_limit, reschedule
from django_pgjobs.shards import on_shard, shard_for
from tests.docs.blocks import DOCS, blocks_of
from tests.tiers import sample

from .site import TEA, VINYL, Meeting

CONDITIONS = ["undisturbed", "retry", "roles", "shards", "encrypted", "redeclared"]


def recipe(*, sampled):
    """Run a test under each condition. All but the sampled one are in the exhaustive tier."""
    others = list(CONDITIONS)
    others.remove(sampled)
    return pytest.mark.parametrize("condition", sample([sampled, *others]))


def read(context, pk):
    return Meeting.objects.using(context.database).get(pk=pk)


@recipe(sampled="retry")
def test_a_reminder_is_sent_once_at_its_last_time(site):
    @site.job(unique_by="pk")
    def remind(context: JobContext, pk):
        meeting = read(context, pk)
        site.effects.append(meeting.title)
        meeting.save()

    @site.on_save
    def saved(instance, **kwargs):
        remind.using(replace=True, at=instance.starts_at).enqueue(instance.pk)

    moved = site.submit(starts_at="2100-01-01 09:00")
    site.submit(moved, title="Moved")
    site.submit(title="Not yet", starts_at="2100-01-01 09:00")

    assert site.work() == [["Moved"]]


@pytest.fixture
def _guides_reminder(site):
    """Run the guide's code. Sending saves the row too, as a site's own code may."""
    meetings = Meeting.objects.db_manager(shard_for(tenant=TEA))

    def send_reminder(pk):
        meeting = meetings.get(pk=pk)
        site.effects.append(meeting.title)
        meeting.save()

    blocks = blocks_of(DOCS / "guide/unique-jobs.md")
    (code,) = [block.code for block in blocks if "reminded_for" in block.code]
    names = {
        "__name__": __name__,
        "datetime": datetime,
        "timedelta": timedelta,
        "job": site.job,
        "post_save": None,
        "receiver": lambda signal, sender: site.on_save,
        "Meeting": SimpleNamespace(objects=meetings),
        "send_reminder": send_reminder,
    }
    exec(code, names)  # noqa: S102


@recipe(sampled="undisturbed")
@pytest.mark.usefixtures("_guides_reminder")
def test_a_sent_reminder_is_sent_again_only_for_another_time(site):
    meeting = site.submit()
    assert site.work() == [["Tasting"]]

    meeting.refresh_from_db()
    site.submit(meeting)
    assert site.work() == []

    site.submit(meeting, title="Moved", starts_at="2020-06-02 14:00")
    assert site.work() == [["Moved"]]


@recipe(sampled="retry")
@pytest.mark.usefixtures("_guides_reminder")
def test_a_reminder_that_is_run_early_is_sent_once(site):
    site.submit(starts_at=timezone.now() + timedelta(hours=4))
    reschedule([ActiveJob.objects.using(shard_for(tenant=TEA)).get().pk])

    assert site.work() == [["Tasting"]]


@recipe(sampled="undisturbed")
def test_a_debounced_job_runs_once_for_each_change(site):
    @site.job(unique_by="pk", group_by="pk", debounce="5 seconds", debounce_at_most="1 minute")
    def index(context: JobContext, pk, price, details):
        site.effects.append(price)
        meeting = read(context, pk)
        meeting.price = min(meeting.price, 100)
        meeting.save()

    @site.on_save
    def saved(instance, **kwargs):
        details = {"times": [instance.starts_at], "extras": instance.extras}
        index.enqueue(instance.pk, instance.price, details)

    meeting = site.submit(price="5")
    site.submit(meeting)
    assert site.work() == [[Decimal("19.9")]]

    site.submit(meeting, price="150")
    assert site.work() == [[150], [100]]


@recipe(sampled="roles")
def test_committed_mail_is_sent_once(site):
    @site.on_save
    def saved(instance, **kwargs):
        with email_options(bulk=instance.title == "News", expires="2 days"):
            send_mail(instance.title, f"At {instance.starts_at}", None, ["ann@example.com"])

    site.submit(title="Invitation")
    site.submit(title="News")
    with suppress(LookupError), site.request():
        send_mail("Rolled back", "", None, ["ann@example.com"])
        raise LookupError

    assert site.work() == [["Invitation", "News"]]


@recipe(sampled="retry")
def test_a_weighted_limit_keeps_its_budget(site):
    @site.job(limits=[Limit("tickets", concurrency=2, per_minute=100, cost="seats")])
    def print_tickets(seats):
        site.effects.append(seats)

    @site.on_save
    def saved(instance, **kwargs):
        print_tickets.enqueue(instance.seats)

    for _ in range(3):
        site.submit(seats="60")

    assert site.work() == [[60], [60], [60]]


@recipe(sampled="roles")
def test_a_limit_can_pause_one_tenant(site):
    crm = Limit("crm", per_minute=60, per_tenant=True)

    @site.job(limits=[crm])
    def sync(title):
        site.effects.append(title)

    @site.on_save
    def saved(instance, **kwargs):
        sync.enqueue(instance.title)

    with site.as_role("admin"):
        change_limit(crm, tenant=TEA, concurrency=0, reason="Unpaid invoice.")
    site.submit(tenant=TEA, title="Unpaid")
    site.submit(tenant=VINYL, title="Paid")
    assert site.work() == [["Paid"]]

    with site.as_role("admin"):
        change_limit(crm, tenant=TEA, concurrency=None)
    assert site.work() == [["Unpaid"]]


@recipe(sampled="shards")
def test_each_tenant_has_its_own_keys_and_children(site):
    @site.job(tenant_by="merchant", unique_by="day")
    def close_books(merchant, day):
        report.enqueue()

    @site.job
    def report(context: JobContext):
        site.effects.append(context.tenant)

    @site.on_save
    def saved(instance, **kwargs):
        close_books.enqueue(instance.merchant, instance.starts_at.date())

    for tenant in (TEA, TEA, VINYL):
        site.submit(tenant=tenant)

    assert site.work() == [[TEA, VINYL]]


@recipe(sampled="undisturbed")
def test_a_cap_holds_only_its_tenant(site):
    @site.job
    def export(title):
        site.effects.append(title)

    @site.on_save
    def saved(instance, **kwargs):
        export.enqueue(instance.title)

    def set_cap(jobs):
        with site.as_role("admin"), on_shard(shard_for(tenant=TEA)):
            defaults = {"max_concurrent_jobs": jobs}
            TenantConfig.objects.update_or_create(tenant_id=TEA, defaults=defaults)

    set_cap(0)
    site.submit(tenant=TEA, title="Capped")
    site.submit(tenant=VINYL, title="Free")
    assert site.work() == [["Free"]]

    set_cap(5)
    assert site.work() == [["Capped"]]


@recipe(sampled="redeclared")
def test_each_key_of_a_limit_has_one_budget(site):
    @site.job(limits=[Limit("venue", per_minute=1, by="title")])
    def announce(title):
        site.effects.append(title)

    with site.request():
        for title in ("Tasting", "Concert") * 2:
            announce.enqueue(title)

    assert site.work() == [["Concert", "Tasting"]] * 2


@recipe(sampled="encrypted")
@pytest.mark.parametrize("spares_id", [True, False])
def test_a_job_is_cancelled_by_an_argument_or_that_is_refused(site, condition, spares_id):
    encrypts = condition in {"encrypted", "redeclared"}

    @site.job(encrypt=["title"] if encrypts and spares_id else None)
    def remind(pk, title):
        site.effects.append(title)

    with site.request():
        remind.enqueue(1, "Paid")
        remind.enqueue(2, "Unpaid")
    paid = ActiveJob.objects.using(shard_for(tenant=TEA)).of_job(remind).filter(payload__pk=1)

    if condition == "redeclared" or (encrypts and not spares_id):
        with pytest.raises(OperationError, match="'pk'"):
            cancel(paid)
        assert site.work() == [["Paid", "Unpaid"]]
    else:
        with site.as_role("admin"):
            cancel(paid)
        assert site.work() == [["Unpaid"]]
