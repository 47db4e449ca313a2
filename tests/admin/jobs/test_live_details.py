"""A job's page: the stack and log of a running job, the graph of a chain, and links."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs import enqueue
from django_pgjobs.admin.common.graphs import NODES_AT_MOST
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.handler.inspections import encode_inspection
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.states import JobStatus
from django_pgjobs.store.run.hung_jobs import report_inspection
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

STACK = '  File "bank/client.py", line 7, in post\n    send(<token>)\n'


def page_of(client, job):
    return client.get(url("activejob", "change", job.id))


def boxes_of(page):
    return {node.key: (node, x, y) for node, x, y in page.context["relatives"].graph.boxes}


@pytest.mark.slow
def test_the_stack_and_log_are_shown_on_request(operator, viewer):
    job = factories.running_job()
    button = url("activejob", "act-inspect", job.id)
    assert button in page_of(operator, job).text
    assert viewer.post(button).status_code == 403
    assert ActiveJob.objects.get().inspect_until is None

    assert operator.post(button, follow=True).context["handler"].is_live
    values = encode_inspection(STACK, "<b>Calling</b>", job_name=job.job_name, tenant_id=0)
    report_inspection(connection, (job.id, job.fence_token), values, worker_id=job.locked_by)

    for text in ("bank/client.py:7", "&lt;token&gt;", "&lt;b&gt;Calling"):
        assert text in page_of(operator, job).text
        assert text not in page_of(viewer, job).text


@pytest.mark.slow
def test_a_force_stop_is_confirmed_and_audited(operator, viewer):
    job = factories.running_job()
    button = url("activejob", "act-force-stop", job.id)
    assert button in page_of(operator, job).text
    assert viewer.post(button).status_code == 403
    assert operator.get(button).status_code == 200
    assert not CompletedJob.objects.exists()

    for _ in range(2):
        done = operator.post(button, {"reason": "It hangs."}, follow=True)

    assert done.context["job"].status == "cancelled"
    assert AuditEntry.objects.get().actor == operator.user.username


def test_the_graph_shows_the_whole_chain(viewer):
    first, other = enqueue("tests.noop"), enqueue("tests.noop")
    second = enqueue("tests.noop", after=first)
    last = enqueue("tests.mail", after=[second, other])

    boxes = boxes_of(page_of(viewer, first))

    assert boxes.keys() == {first.id, other.id, second.id, last.id}
    assert boxes[first.id][1] == boxes[other.id][1] < boxes[second.id][1] < boxes[last.id][1]
    assert [key for key, (node, *_) in boxes.items() if node.is_current] == [first.id]
    assert boxes[last.id][0].url == url("activejob", "change", last.id)


@pytest.mark.slow
def test_a_long_chain_runs_downward_and_is_cut(viewer):
    chain = [enqueue("tests.noop")]
    for _ in range(NODES_AT_MOST + 10):
        chain.append(enqueue("tests.noop", after=chain[-1]))

    page = page_of(viewer, chain[15])

    boxes = boxes_of(page)
    assert (len(boxes), page.context["relatives"].is_cut) == (NODES_AT_MOST, True)
    assert boxes.keys() >= {job.id for job in chain[6:25]}
    assert len({x for _node, x, _y in boxes.values()}) == 1


def test_the_graph_hides_the_jobs_of_other_tenants(viewer, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    foreign = enqueue("tests.mail", tenant=8)
    own = enqueue("tests.noop", tenant=7, after=foreign)

    node, _x, _y = boxes_of(page_of(viewer, own))[foreign.id]

    assert ("mail" in node.name, node.state) == (False, "")


@pytest.mark.slow
def test_the_blocking_job_and_the_worker_are_links(viewer, client_of):
    worker = factories.JobWorkerFactory()
    running = factories.running_job(worker=worker.pk)
    blocked = factories.ActiveJobFactory(status="blocked", held_by=f"job {running.id}")
    link = f'<a href="{url("activejob", "change", running.id)}">#{running.id}</a>'

    assert link in page_of(viewer, blocked).text
    assert "/jobworker/" in page_of(viewer, running).context["events"][-1].worker_url
    assert not page_of(client_of("view_activejob"), running).context["events"][-1].worker_url


def test_a_job_that_no_worker_could_run_is_not_said_to_start(viewer):
    snoozed, unknown = (
        factories.waiting_job(JobStatus.RETRYABLE, due_in=timedelta(days=9), claims=1)
        for _ in range(2)
    )
    factories.JobAttemptFactory(job_id=unknown.id, claim=1, fingerprint=NEEDS_NEWER_CODE)

    first, second = (page_of(viewer, job).context["headline"].text for job in (snoozed, unknown))

    assert first.split()[0] != second.split()[0]


def test_text_around_a_link_is_escaped(viewer):
    blocked = factories.ActiveJobFactory(status="blocked", held_by="limit <i>#1</i>")

    text = page_of(viewer, blocked).text

    assert ("<i>" in text, "&lt;i&gt;" in text) == (False, True)


@pytest.mark.parametrize(
    ("name", "queue", "is_kept"),
    [
        ("tests.noop", "media", True),
        ("tests.mail", "default", True),
        ("tests.mail", "email", False),
        ("tests.gone", "media", True),
        ("tests.gone", "default", False),
    ],
)
def test_copy_as_code_keeps_a_queue_that_is_not_declared(operator, name, queue, is_kept):
    job = factories.pending_job(job_name=name, queue_name=queue)

    assert (f"queue={queue!r}" in page_of(operator, job).context["code"]) is is_kept


@pytest.mark.parametrize("has_schema", [True, False])
def test_copy_as_code_is_not_offered_if_a_schema_would_convert_again(
    operator, declare, has_schema
):
    @dataclass
    class InCents:
        amount: int

        def __post_init__(self):
            self.amount *= 100

    @declare(name="tests.pay", schema=InCents if has_schema else None)
    def pay(*, amount: int): ...

    job = ActiveJob.objects.get(pk=pay.enqueue(amount=5).id)

    assert bool(page_of(operator, job).context["code"]) is not has_schema


def test_copy_as_code_keeps_the_priority_and_the_tags(operator):
    job = factories.pending_job(job_name="tests.noop", priority=5, meta={"tags": ["vip"]})

    assert "using(priority=5, tags=['vip'])" in page_of(operator, job).context["code"]
