"""A job carries the request's metadata and language."""

from __future__ import annotations

import json
from contextvars import ContextVar
from datetime import UTC, datetime

import pytest
from django.conf import settings as project_settings
from django.contrib.auth.models import Group
from django.utils import translation

from django_pgjobs import JobContext, enqueue_many, get_job, job
from django_pgjobs.checks import check_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.enqueueing import enqueue_job
from django_pgjobs.producer.options import MAX_TAGS
from django_pgjobs.testing import assert_enqueued, run_jobs
from tests.app import tasks
from tests.app.jobs import echo, noop
from tests.factories import pending_job

pytestmark = pytest.mark.django_db

request_id = ContextVar("request_id", default=None)


def of_request():
    """Stand in for a project's meta processor."""
    return None if request_id.get() is None else {"request_id": request_id.get()}


def schema():
    """Stand in for a second meta processor."""
    return {"schema": "acme"}


@pytest.fixture
def seen(monkeypatch):
    """Declare a job, sync and async, that notes its meta and its language."""
    monkeypatch.setattr(registry, "_definitions", {**registry._definitions})
    seen = []

    @job(name="tests.look")
    def look(context: JobContext) -> None:
        seen.append((context.meta, translation.get_language()))

    @job(name="tests.alook")
    async def alook(context: JobContext) -> None:
        seen.append((context.meta, translation.get_language()))

    return look, alook, seen


def test_a_job_finds_the_data_it_was_enqueued_with(seen):
    look, alook, found = seen
    data = {"at": datetime(2026, 1, 1, tzinfo=UTC), "batch": 7, "schedule": "no"}

    look.using(meta=data, tags=["schedule"]).enqueue()
    alook.using(meta=data).enqueue()
    look.enqueue()
    run_jobs()

    assert [meta for meta, _ in found] == [data, data, {}]


def test_user_meta_and_tags_are_not_mistaken_for_internal_keys():
    context = JobContext(id=1, name="n", _meta='{"tags":["schedule"],"data":{"batch":1}}')

    assert (context.slot, context.batch, context.meta) == (None, None, {"batch": 1})


def test_meta_processors_add_their_values(settings):
    settings.PGJOBS = {"META_PROCESSORS": [f"{__name__}.of_request", f"{__name__}.schema"]}

    noop.enqueue()
    token = request_id.set("r1")
    noop.using(meta={"schema": "other"}).enqueue()
    enqueue_many([noop.prepare()])
    request_id.reset(token)

    assert [row.meta["data"] for row in ActiveJob.objects.order_by("id")] == [
        {"schema": "acme"},
        {"request_id": "r1", "schema": "other"},
        {"request_id": "r1", "schema": "acme"},
    ]


def test_without_anything_to_add_a_job_has_no_meta(settings):
    settings.PGJOBS = {"META_PROCESSORS": [f"{__name__}.of_request"], "KEEP_LANGUAGE": True}

    assert noop.prepare().row.meta is None


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_job_runs_in_the_language_of_its_enqueue(settings, seen, is_kept):
    look, alook, found = seen
    settings.PGJOBS = {"KEEP_LANGUAGE": is_kept}

    with translation.override("de"):
        look.enqueue()
        alook.enqueue()
    look.enqueue()
    run_jobs()

    own = settings.LANGUAGE_CODE
    assert [language for _, language in found] == (["de", "de", own] if is_kept else [own] * 3)
    assert translation.get_language() == own


@pytest.mark.parametrize(
    ("meta", "message"),
    [
        ("r1", "meta must be a dict, not 'r1'."),
        ({"user": object()}, "The meta user is "),
        ({"text": "x" * 70_000}, "The meta takes 70011 bytes, more than the 65536 that"),
    ],
)
def test_data_that_cannot_be_stored_is_rejected(meta, message):
    with pytest.raises(InvalidOption) as caught:
        noop.using(meta=meta).enqueue()

    assert str(caught.value).startswith(message)


def test_test_assertions_compare_meta():
    echo.using(meta={"schema": "acme", "user": 7}).enqueue(1)

    assert_enqueued(echo.using(meta={"user": 7}))
    with pytest.raises(AssertionError, match=r"meta=\{'user': 7, 'schema': 'acme'\}"):
        assert_enqueued(echo.using(meta={"user": 8}))


def test_a_clone_has_the_language_of_the_job_and_not_of_the_operator(settings):
    settings.PGJOBS = {"KEEP_LANGUAGE": True}
    plain = noop.enqueue()
    with translation.override("fr"):
        french = noop.enqueue()

    with translation.override("de"):
        clone(None, plain.id)
        clone(None, french.id)

    metas = ActiveJob.objects.order_by("id").values_list("meta", flat=True)
    assert list(metas) == [None, {"language": "fr"}] * 2


def test_a_job_that_an_operator_enqueues_does_not_get_their_language(settings):
    settings.PGJOBS = {"KEEP_LANGUAGE": True}

    with translation.override("de"):
        enqueue_job(None, noop, {})

    assert ActiveJob.objects.get().meta is None


def current_tenant():
    """Stand in for a project's function that returns the current tenant."""
    return project_settings.TENANT


class TestCurrentTenant:
    @pytest.fixture(autouse=True)
    def configured(self, settings):
        settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current_tenant"}
        settings.TENANT = 7

    def test_jobs_and_tasks_belong_to_it(self):
        made = [noop.enqueue(), *enqueue_many([noop.prepare()]), tasks.echo.enqueue()]

        assert [get_job(one.id).tenant_id for one in made] == [7, 7, 7]

    @pytest.mark.parametrize("tenant", [0, 8])
    def test_an_explicit_tenant_takes_precedence(self, tenant):
        assert noop.using(tenant=tenant).enqueue().tenant_id == tenant

    def test_there_may_be_none(self, settings):
        settings.TENANT = None

        assert noop.enqueue().tenant_id == 0

    def test_it_may_be_a_string(self, settings):
        settings.TENANT = "acme"

        assert noop.enqueue().tenant == "acme"

    @pytest.mark.parametrize("text", ["7", " "])
    def test_it_must_name_one_tenant(self, settings, text):
        settings.TENANT = text

        with pytest.raises(InvalidOption, match=rf"CURRENT_TENANT.*not '{text}'"):
            noop.enqueue()

    def test_a_wrong_path_is_reported_by_the_checks(self, settings):
        settings.PGJOBS = {"CURRENT_TENANT": "nowhere.tenant"}

        assert [error.id for error in check_settings()] == ["pgjobs.E004"]


def test_of_unique_jobs_only_the_next_run_inherits_tags(declare):
    children = []

    @declare(unique_by=["shop", "page"])
    def index(shop: int, page: int) -> None: ...

    @declare(unique_by=["shop", "page"])
    def crawl(shop: int, page: int) -> None:
        children.extend(
            [crawl.prepare(shop, page), crawl.prepare(shop, 2), index.prepare(shop, page)]
        )

    crawl.using(tags=["import"]).enqueue(7, 1)
    run_jobs()

    rows = [ActiveJob.objects.get(pk=child.id) for child in enqueue_many(children)]
    assert [row.meta.get("tags") for row in rows] == [["import"], None, None]


def test_inherited_tags_never_exceed_the_limit(declare):
    own = [str(number) for number in range(MAX_TAGS)]

    @declare
    def parent() -> None:
        noop.using(tags=own, delay="1 hour").enqueue()

    parent.using(tags=["import"]).enqueue()
    run_jobs()

    assert ActiveJob.objects.get().meta["tags"] == own


def test_a_child_with_an_idempotency_key_keeps_all_inherited_tags_apart(declare):
    @declare
    def parent():
        return noop.using(unique_key="k").prepare().row.meta

    pending_job(job_name=parent.name, meta={"tags": ["a", "b"], "parent_tags": ["b", "c"]})
    (run,) = run_jobs()

    meta = json.loads(run.result)
    assert (meta.get("tags"), meta["parent_tags"]) == (None, ["a", "b", "c"])


def test_a_child_is_linked_to_the_nearest_workflows_and_both_ends_of_its_ancestry(declare):
    @declare
    def parent(context: JobContext):
        return context.step("start", lambda: noop.prepare().row.meta)

    ids = [str(10**12 + number) for number in range(40)]
    meta = {"workflows": ids[:20], "ancestors": ids, "overruled": ["t"]}
    own = str(pending_job(job_name=parent.name, meta=meta).id)
    (run,) = run_jobs()

    assert json.loads(run.result) == {
        "workflows": [*ids[1:20], own],
        "ancestors": [*ids[:20], *ids[21:], own],
        "overruled": ["t"],
    }


def test_find_uses_the_current_tenant_unless_one_is_given(settings):
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current_tenant"}
    settings.TENANT = Group(pk=7)
    keyed = noop.using(unique_key="k")

    assert keyed.using(tenant=7).enqueue().id == keyed.find().id
    assert keyed.using(tenant=0).find() is None


def test_each_kind_of_meta_is_stored_without_any_other(settings):
    settings.PGJOBS = {"KEEP_LANGUAGE": False}
    assert json.loads(noop.using(tags=["a"]).prepare().row.meta) == {"tags": ["a"]}
    assert json.loads(noop.using(meta={"a": 0}).prepare().row.meta) == {"data": {"a": 0}}

    settings.PGJOBS = {"KEEP_LANGUAGE": False, "META_PROCESSORS": [f"{__name__}.schema"]}
    assert json.loads(noop.prepare().row.meta) == {"data": schema()}


def test_meta_may_look_like_a_secret_if_secrets_are_allowed(settings, caplog):
    settings.PGJOBS = {"SECRETS": "allow"}

    noop.using(meta={"password": "canary"}).prepare()

    assert caplog.messages == []
