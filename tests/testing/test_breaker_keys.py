"""Circuit breakers with keys: one for each host, customer or tenant."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, get_job, models
from django_pgjobs.conf import get_settings
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.operations.actions import open_breaker
from django_pgjobs.operations.actions.breakers import probe_breaker
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.finish import outcome_counter

pytestmark = pytest.mark.django_db


@pytest.fixture
def down():
    """Return the hosts that do not answer."""
    return {"down.example"}


@pytest.fixture
def post(declare, down):
    """Return a job that calls a host, behind a breaker for each."""

    @declare(breaker=Breaker("webhooks", by="host", minimum=2), max_attempts=2)
    def post(*, host: str) -> None:
        if host in down:
            raise ConnectionError(host)

    return post


def keys():
    """Return the state of each key that has failed."""
    rows = models.Breaker.objects.filter(keyed_by="webhooks").order_by("name")
    return dict(rows.values_list("name", "state"))


def statuses(jobs):
    return [get_job(job.id).status for job in jobs]


@pytest.mark.slow
def test_a_dead_host_blocks_only_its_own_jobs(post, down):
    dead = [post.enqueue(host="down.example") for _ in range(4)]
    others = [post.enqueue(host=host) for host in ("a.example", "b.example") * 2]

    run_jobs(raise_errors=False)

    assert statuses(dead) == ["failed", "failed", "blocked", "blocked"]
    assert statuses(others) == ["completed"] * 4
    assert keys() == {'webhooks/"down.example"': "open"}

    # One probe after another, which cost no attempts.
    for _ in range(3):
        advance("10m")
        run_jobs(raise_errors=False)
    assert "dead" not in statuses(dead)

    down.clear()
    advance("10m")
    run_jobs()
    assert statuses(dead) == ["completed"] * 4
    assert keys() == {'webhooks/"down.example"': "closed"}


def test_successes_of_a_key_count_from_its_first_failure_on(post, down):
    post.enqueue(host="down.example")
    run_jobs(raise_errors=False)
    down.clear()
    for _ in range(3):
        post.enqueue(host="down.example")
    run_jobs()
    down.add("down.example")
    post.enqueue(host="down.example")

    run_jobs(raise_errors=False)

    # Two of five have failed.
    assert keys() == {'webhooks/"down.example"': "closed"}


def test_each_tenant_can_have_a_breaker_for_itself(declare):
    @declare(breaker=Breaker("webhooks", per_tenant=True, minimum=1))
    def post() -> None:
        raise ConnectionError

    jobs = [post.using(tenant=tenant).enqueue() for tenant in (1, 1, 2)]

    run_jobs(raise_errors=False)

    assert statuses(jobs) == ["failed", "blocked", "failed"]
    assert keys() == {"webhooks/tenant 1": "open", "webhooks/tenant 2": "open"}


def test_a_breaker_has_a_bounded_number_of_keys(post, down, monkeypatch):
    monkeypatch.setattr(outcome_counter, "_KEYS_AT_MOST", 3)
    hosts = [f"{number}.example" for number in range(5)]
    down.update(hosts)
    for host in hosts:
        post.enqueue(host=host)

    run_jobs(raise_errors=False)

    assert len(keys()) == 3


def test_an_open_breaker_is_reported_as_one_problem(post, connection):
    for host in ("down.example", "down.example"):
        post.enqueue(host=host)
    run_jobs(raise_errors=False)
    post.enqueue(host="down.example")
    run_jobs()

    health = read_health(connection, get_settings())

    (problem,) = [one for one in health.problems if one.subject == "open breaker"]
    assert "webhooks (down.example)" in problem.text
    assert " 1 job" in problem.text
    assert problem.name == 'webhooks/"down.example"'


def test_a_breaker_key_must_be_an_argument_of_the_job(declare):
    def post(*, host: str) -> None:
        pass

    with pytest.raises(InvalidHandler, match="'hots'"):
        declare(breaker=Breaker("webhooks", by="hots"))(post)


@pytest.mark.slow
def test_the_probe_of_a_group_is_its_next_job(post, down):
    ordered = post.using(group="events", max_attempts=5)
    jobs = [ordered.enqueue(host="down.example")]
    post.using(max_attempts=1).enqueue(host="down.example")
    run_jobs(raise_errors=False)
    jobs += [ordered.enqueue(host="down.example") for _ in range(5)]
    advance("5s")
    assert run_jobs() == []

    down.clear()
    advance("1m")

    assert [run.id for run in run_jobs()] == [job.id for job in jobs]


def test_a_job_of_a_suspended_tenant_is_no_probe(post, down):
    for _ in range(5):
        post.using(tenant=1).enqueue(host="down.example")
    run_jobs(raise_errors=False)
    other = post.using(tenant=2).enqueue(host="down.example")
    assert run_jobs() == []
    models.TenantConfig.objects.create(tenant_id=1, max_concurrent_jobs=0)

    down.clear()
    advance("1m")

    assert [run.id for run in run_jobs()] == [other.id]


def test_probes_close_a_breaker_that_was_opened_by_hand_for_all_keys(post):
    open_breaker(None, "webhooks")
    jobs = [post.enqueue(host=f"{number}.example") for number in range(10)]
    assert run_jobs() == []

    probe_breaker(None, "webhooks")
    run_jobs()
    run_jobs()

    assert models.Breaker.objects.get(name="webhooks").state == "closed"
    assert statuses(jobs) == ["completed"] * 10
