"""Cancelling a batch as a whole, judged by which handlers ran."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import Permission, User
from django.db import connection as site
from django.db import transaction

from django_pgjobs import Batch, JobContext, enqueue_batch, enqueue_many, get_job, signals
from django_pgjobs import operations as ops
from django_pgjobs.exceptions import EnqueueError, OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, JobBatch
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import batches
from django_pgjobs.store.gates.cancelled_batches import mark_batch_cancelled
from django_pgjobs.testing import advance, eager_jobs, run_jobs
from tests import factories

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop(declare):
    """Return an import whose file is read while ``meanwhile`` is called with its batch."""
    shop = SimpleNamespace(ran=[], added=[], meanwhile=lambda batch: None)

    @declare
    def note(text: str) -> None:
        shop.ran.append(text)

    @declare(max_attempts=1)
    def import_file(context: JobContext) -> None:
        shop.meanwhile(Batch(context.batch))
        part = note.using(batch=context.batch)
        shop.added = [part.enqueue("a"), *enqueue_many([part.prepare("b"), part.prepare("c")])]
        shop.ran.append("file")

    shop.note, shop.import_file = note, import_file
    shop.start = lambda: enqueue_batch(
        [import_file.prepare()],
        on_success=note.prepare("success"),
        on_failure=note.prepare("failure"),
        always=note.prepare("always"),
    )
    return shop


def cancelled_batch(*tenants, user=None):
    """Return a cancelled batch in which a member of each tenant is still running."""
    batch = enqueue_batch([])
    for tenant in tenants or [0]:
        factories.running_job(batch_id=batch.id, tenant_id=tenant)
    assert batch.cancel(user=user)
    return batch


def limited_to(*tenants):
    return SystemActor(name="anna", tenants=frozenset(tenants))


@pytest.mark.quick
def test_what_a_running_member_adds_is_cancelled_without_an_error(shop):
    shop.meanwhile = Batch.cancel
    batch = shop.start()

    run_jobs()

    assert sorted(shop.ran) == ["always", "failure", "file"]
    assert {(job.status, job.error) for job in shop.added} == {
        ("cancelled", f"Cancelled with batch {batch.id}.")
    }


def test_cancelling_by_a_filter_spares_what_is_added_later(shop):
    shop.meanwhile = lambda batch: ops.cancel_matching(ops.UnfinishedFilter(batch=batch.id))
    shop.start()

    run_jobs()

    assert {"a", "b", "c"} <= set(shop.ran)


def test_an_eager_import_stops_too(shop):
    shop.meanwhile = Batch.cancel

    with eager_jobs():
        shop.start()

    assert sorted(shop.ran) == ["always", "failure", "file"]


@pytest.mark.parametrize("way", ["directly", "on commit", "another batch"])
def test_an_atomic_member_can_cancel_its_batch_only_on_commit(shop, declare, way):
    @declare(atomic=True)
    def check(context: JobContext) -> None:
        try:
            if way == "on commit":
                transaction.on_commit(batch.cancel)
            else:
                batch.cancel()
        except OperationError as error:
            shop.ran.append("on_commit" in str(error))

    batch = enqueue_batch([shop.note.prepare("part")])
    own = enqueue_batch([]) if way == "another batch" else batch
    check.using(batch=own.id, priority=9).enqueue()

    run_jobs()

    assert shop.ran == ([True, "part"] if way == "directly" else [])


def test_an_atomic_step_can_cancel_its_batch(shop, declare):
    @declare(priority=9)
    def check(context: JobContext) -> None:
        context.step("reject", Batch(context.batch).cancel, atomic=True)

    enqueue_batch([check.prepare(), shop.note.prepare("part")])

    run_jobs()

    assert shop.ran == []


def test_waiting_members_are_cancelled_and_running_ones_asked_to_stop(shop, monkeypatch):
    monkeypatch.setattr(batches, "BATCH", 2)
    batch, other = (enqueue_batch([shop.note.prepare(text)] * 3) for text in ("ours", "other"))
    running = factories.running_job(batch_id=batch.id)

    done = ops.cancel(batch, reason="Wrong file.")
    shop.note.using(batch=other.id).enqueue("other")
    run_jobs()

    assert (len(done.cancelled), done.requested, done.skipped) == (3, [running.pk], [])
    assert "Wrong file." in get_job(done.cancelled[0]).error
    assert shop.ran == ["other"] * 4


def test_a_late_member_ends_at_once_and_is_announced_after_the_commit(
    shop, django_capture_on_commit_callbacks
):
    batch, seen = cancelled_batch(), []

    def receive(job_ids, **_):
        seen.extend(job_ids)

    signals.jobs_cancelled.connect(receive)
    with django_capture_on_commit_callbacks(execute=True):
        late = shop.note.using(batch=batch.id, delay=3600, group="ledger").enqueue("late")
        assert (late.status, seen) == ("cancelled", [])
    shop.note.using(group="ledger").enqueue("next")
    run_jobs()
    signals.jobs_cancelled.disconnect(receive)

    assert (seen, shop.ran) == ([late.id], ["next"])


def test_a_late_chain_is_cancelled_and_can_be_redriven_in_order(shop):
    batch = cancelled_batch()
    first = shop.note.using(batch=batch.id).enqueue("first")
    second = shop.note.using(batch=batch.id, after=first, priority=9).enqueue("second")
    run_jobs()
    assert shop.ran == []

    ops.redrive([first, second])
    run_jobs()

    assert shop.ran == ["first", "second"]


def test_jobs_and_batches_that_a_member_starts_outside_its_batch_run(shop):
    def meanwhile(batch):
        batch.cancel()
        shop.note.enqueue("alone")
        enqueue_batch([shop.note.prepare("inner")], on_success=shop.note.prepare("inner done"))

    shop.meanwhile = meanwhile
    enqueue_batch([shop.import_file.prepare()])

    run_jobs()

    assert sorted(shop.ran) == ["alone", "file", "inner", "inner done"]


@pytest.mark.parametrize("children", [False, True])
def test_the_children_of_members_are_cancelled_on_request(shop, declare, children):
    @declare
    def workflow(context: JobContext) -> None:
        context.step("plan", lambda: shop.note.using(delay=60).enqueue("child").id)
        context.sleep("wait", 3600)

    batch = enqueue_batch([workflow.prepare()])
    run_jobs()

    assert async_to_sync(batch.acancel)(children=children)
    advance(60)
    run_jobs()

    assert shop.ran == ([] if children else ["child"])


def test_a_redriven_importer_adds_parts_that_run(shop):
    batch = shop.start()
    (importer,) = ops.cancel(batch).cancelled

    ops.redrive(importer)
    run_jobs()

    assert sorted(shop.ran) == ["a", "always", "b", "c", "file", "success"]


def test_a_member_that_is_stopped_to_run_again_runs(shop):
    batch = enqueue_batch([])
    hung = factories.running_job(
        batch_id=batch.id, job_name=shop.import_file.name, payload={}, meta={"batch": batch.id}
    )
    batch.cancel()

    assert ops.force_stop(hung, run_again=True)
    run_jobs()

    assert shop.ran == ["file", "a", "b", "c"]


@pytest.mark.parametrize("names_member", [False, True])
def test_redriving_a_parent_outside_the_batch_does_not_resume_it(shop, names_member):
    parent = shop.note.enqueue("parent")
    batch = enqueue_batch([shop.note.using(after=parent).prepare("member")])
    member = ActiveJob.objects.get(batch_id=batch.id)
    factories.running_job(batch_id=batch.id)
    parent.cancel()
    run_jobs()
    batch.cancel()

    ops.redrive([parent, member] if names_member else parent)
    run_jobs()

    assert shop.ran == (["parent", "member"] if names_member else ["parent"])


KEYS = [
    pytest.param({}, {}, id="unique"),
    pytest.param({"unique_for": 3600}, {}, id="unique_for"),
    pytest.param({"debounce": 1}, {}, id="debounce"),
    pytest.param({}, {"replace": True}, id="replace"),
]


@pytest.fixture
def keyed(shop, declare, declared):
    @declare(unique_by="number", **declared)
    def part(number: int, file: str) -> None:
        shop.ran.append(file)

    return part


@pytest.mark.parametrize(("declared", "options"), KEYS)
def test_a_late_member_leaves_its_key_to_the_next_import(shop, keyed, options):
    keyed.using(batch=cancelled_batch().id, **options).enqueue(1, "old")

    enqueue_batch([keyed.using(**options).prepare(1, "new")])
    advance(2)
    run_jobs()

    assert shop.ran == ["new"]


@pytest.mark.parametrize(("declared", "options"), KEYS[:2])
def test_a_late_duplicate_of_the_next_imports_job_is_no_error(shop, keyed, options):
    old = cancelled_batch()
    enqueue_batch([keyed.prepare(1, "new")])

    assert not keyed.using(batch=old.id, **options).enqueue(1, "old").created
    run_jobs()

    assert shop.ran == ["new"]


@pytest.mark.parametrize(("declared", "options"), KEYS[2:])
def test_a_late_duplicate_cannot_overwrite_the_next_imports_job(shop, keyed, options):
    old = cancelled_batch()
    enqueue_batch([keyed.prepare(1, "new")])

    with pytest.raises(EnqueueError, match=str(old.id)):
        keyed.using(batch=old.id, **options).enqueue(1, "old")
    advance(2)
    run_jobs()

    assert shop.ran == ["new"]


def test_members_do_not_start_if_the_cancellation_was_interrupted(shop):
    batch = shop.start()
    mark_batch_cancelled(site, batch.id, tenants=None)

    run_jobs()

    assert sorted(shop.ran) == ["always", "failure"]


def test_a_transaction_that_is_adding_neither_delays_nor_escapes_it(shop, tables, background):
    batch = shop.start()

    with transaction.atomic():
        late = shop.note.using(batch=batch.id).enqueue("late")
        assert background(closing_connection, batch.cancel).result(timeout=60)
    run_jobs()

    assert sorted(shop.ran) == ["always", "failure"]
    assert late.status == "cancelled"


def closing_connection(function):
    try:
        return function()
    finally:
        site.close()


def test_maintenance_checks_the_callbacks_that_the_lock_may_have_held_up():
    batch = cancelled_batch()

    with site.cursor() as cursor:
        cursor.execute("SELECT gate FROM pgjobs_gate_changes")
        assert (f"batch {batch.id}",) in cursor.fetchall()


def test_a_finished_or_unknown_batch_is_left_alone(shop):
    batch = shop.start()
    run_jobs()
    single = shop.note.enqueue("single")
    shop.note.using(after=single).enqueue("dependent")

    assert not any(one.cancel() for one in (batch, Batch(10**15), Batch(single.id)))
    assert JobBatch.objects.get().cancelled_at is None
    assert not AuditEntry.objects.exists()


def test_bad_input_and_a_missing_permission_change_nothing(shop):
    batch, user = shop.start(), User.objects.create_user("anna")

    with pytest.raises(OperationError, match="twelve"):
        Batch("twelve").cancel()
    with pytest.raises(OperationError, match="reason"):
        batch.cancel(reason="\0")
    with pytest.raises(PermissionRequired, match="cancel_job"):
        batch.cancel(user=user)
    run_jobs()

    assert "success" in shop.ran


def test_the_audit_log_names_the_user_the_batch_and_the_reason(shop, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    batch = enqueue_batch([shop.note.using(tenant=7).prepare("a")])
    user = User.objects.create_user("anna")
    user.user_permissions.add(Permission.objects.get(codename="cancel_job"))

    Batch(str(batch.id)).cancel(user=user, reason="Why.")

    entries = AuditEntry.objects.order_by("pk")
    assert list(entries.values_list("actor", "act", "subject", "tenants", "reason")) == [
        ("anna", "cancel batch", str(batch.id), [7], "Why."),
        ("anna", "cancel jobs", "", [7], "Why."),
    ]


@pytest.mark.parametrize(
    ("scopes", "spared"),
    [([[7]], "08"), ([[0]], "78"), ([[7], [8]], "0"), ([[7], None], ""), ([None, [7]], "")],
)
def test_a_limited_user_cancels_a_batch_only_for_their_tenants(shop, scopes, spared):
    batch = enqueue_batch([shop.note.using(tenant=n).prepare(str(n)) for n in (0, 7, 8)])
    for tenant in (0, 7, 8):
        factories.running_job(batch_id=batch.id, tenant_id=tenant)

    for tenants in scopes:
        assert not ops.cancel(batch, user=tenants and limited_to(*tenants)).skipped
    for tenant in (0, 7, 8):
        shop.note.using(batch=batch.id, tenant=tenant).enqueue(str(tenant))
    run_jobs()

    assert sorted(shop.ran) == sorted(spared * 2)


def test_another_tenants_batch_is_treated_as_unknown(shop):
    batch = enqueue_batch([shop.note.using(tenant=8).prepare("a")])

    assert not batch.cancel(user=limited_to(7))
    assert not AuditEntry.objects.exists()


def test_another_tenants_redrive_does_not_resume_the_batch(shop):
    batch = cancelled_batch(7, user=limited_to(7))

    assert ops.redrive(factories.dead_job(batch_id=batch.id, tenant_id=8)).redriven

    assert shop.note.using(batch=batch.id, tenant=7).enqueue("late").status == "cancelled"
