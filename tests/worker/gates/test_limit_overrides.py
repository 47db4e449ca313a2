"""A limit can be overridden for one tenant or key, and that leaves the others alone."""

from __future__ import annotations

from collections import Counter
from datetime import date, timedelta
from decimal import Decimal
from uuid import UUID

import pytest
from django.db import connection as django_connection

from django_pgjobs import Limit, LimitExhausted
from django_pgjobs.exceptions import OperationError
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import Person, change_limit, erase
from django_pgjobs.testing import advance, run_jobs

ACME = UUID("7f1c2a9e-51b0-4c57-9d55-0a8e3b6f4d21")


@pytest.fixture
def limited(declare):
    """Return a function that declares a job under the limit "mailer", of two jobs a day."""

    def limited(**options):
        @declare(limits=Limit("mailer", **{"per_day": 2, **options}))
        def call(account=None, region=None, is_refused=False):
            if is_refused:
                raise LimitExhausted("mailer", 600)

        return call

    return limited


def started(job, tenant=0, **arguments):
    """Enqueue five jobs, and return how many of them run."""
    handles = [job.using(tenant=tenant).enqueue(**arguments) for _ in range(5)]
    run_jobs()
    return Counter(handle.status for handle in handles)["completed"]


@pytest.mark.quick
@pytest.mark.parametrize("tenant", [7, 0, -7, ACME])
def test_a_rate_that_is_set_before_the_first_job_applies_to_one_tenant(db, limited, tenant):
    call = limited(per_tenant=True)

    change_limit("mailer", tenant=tenant, per_period=4)

    assert started(call, tenant) == 4
    assert started(call, 70) == 2


def test_an_override_outlives_idle_periods(connection, limited):
    call = limited(per_tenant=True)
    change_limit("mailer", tenant=7, per_period=5)
    assert started(call, 7) == 5

    advance(timedelta(days=400))
    GatePruner().run_once(connection, batch_size=100)

    assert started(call, 7) == 5


@pytest.mark.parametrize(
    ("declared", "for_all", "for_tenant", "for_key", "expected"),
    [
        (2, 1, None, None, 1),
        (2, 1, 3, None, 3),
        (2, 1, 3, 4, 4),
        (2, 4, 3, 1, 1),
        (2, 0, 3, 4, 0),
        (2, 1, 0, 4, 0),
        (0, None, 3, None, 3),
    ],
)
def test_the_narrowest_override_applies_unless_a_wider_one_pauses(
    db, limited, *, declared, for_all, for_tenant, for_key, expected
):
    call = limited(per_day=declared, per_tenant=True, by="account")
    change_limit("mailer", tenant=7, key="a", per_period=for_key)
    change_limit("mailer", tenant=7, per_period=for_tenant)
    change_limit("mailer", per_period=for_all)

    assert started(call, 7, account="a") == expected


@pytest.mark.parametrize(
    ("key", "argument"),
    [
        ("42", 42),
        (ACME, str(ACME)),
        *((value, value) for value in (None, "a/tenant 7", "ü" * 300, (1, "a"))),
        (date(2030, 1, 1), date(2030, 1, 1)),
        (Decimal("1.50"), 1.5),
    ],
    ids=lambda value: ascii(value)[:12],
)
def test_a_key_matches_as_it_does_between_jobs(db, limited, key, argument):
    call = limited(by="account")
    change_limit("mailer", key=key, per_period=0)
    call.enqueue(account=argument)
    other = call.enqueue(account="other")

    assert [run.id for run in run_jobs()] == [other.id]


def test_a_key_of_several_arguments_is_a_tuple(db, limited):
    call = limited(by=["region", "account"])
    change_limit("mailer", key=("eu", 1), per_period=1)

    assert started(call, account=1, region="eu") == 1


@pytest.mark.parametrize(("number", "by"), [("concurrency", ()), ("per_period", "account")])
def test_zero_pauses_even_free_jobs_and_lifting_it_wakes_them(tables, limited, number, by):
    call = limited(per_tenant=True, by=by, cost=0)
    change_limit("mailer", tenant=7, **{number: 0})
    assert started(call, 7) == 0

    change_limit("mailer", tenant=7, **{number: None})

    assert ActiveJob.objects.filter(status="pending").exists()
    assert len(run_jobs()) == 5
    assert not LimitOverride.objects.exists()


def test_a_pause_keeps_the_paid_rate_and_is_audited(db, limited):
    call = limited(per_tenant=True)
    change_limit("mailer", tenant=7, per_period=4)
    change_limit("mailer", tenant=7, concurrency=0, reason="Unpaid.")
    change_limit("mailer", tenant=7, concurrency=None)

    assert started(call, 7) == 4
    entry = AuditEntry.objects.get(reason="Unpaid.")
    assert (entry.subject, entry.tenants) == ("mailer/tenant 7", [7])
    assert entry.details == {"concurrency": "0"}


@pytest.mark.parametrize("by", [(), "account"])
def test_resume_ends_only_that_tenants_wait(db, limited, by):
    call = limited(per_tenant=True, by=by)
    for tenant in (7, 70):
        call.using(tenant=tenant).enqueue(is_refused=True)
    run_jobs()
    ActiveJob.objects.all().delete()

    change_limit("mailer", tenant=7, resume=True)

    assert (started(call, 7), started(call, 70)) == (1, 0)


@pytest.mark.parametrize(
    ("options", "given", "message"),
    [
        ({"by": "account"}, {"tenant": 7}, "per_tenant=True"),
        ({"per_tenant": True}, {"tenant": None}, "None"),
        ({"per_tenant": True}, {"tenant": "7"}, "tenant_number"),
        ({"per_tenant": True}, {"key": 7}, "without by"),
        ({"per_tenant": True}, {"tenant": 7, "per_period": -1}, "-1"),
        ({"per_tenant": True}, {"tenant": 7, "limit": "mailr"}, "mailer"),
        ({"per_tenant": True, "by": "account"}, {"key": 7}, "its tenant"),
        ({"by": ["account", "region"]}, {"key": "ab"}, "account, region"),
        ({"by": "account"}, {"key": object()}, "No job"),
        ({"by": "account"}, {"key": AuditEntry(pk=1)}, "No job"),
        ({"by": "account"}, {"key": "\0"}, "No job"),
    ],
)
def test_an_override_that_could_never_apply_is_refused(db, limited, options, given, message):
    limited(**options)

    with pytest.raises(OperationError, match=message):
        change_limit(**{"limit": "mailer", "per_period": 1, **given})

    assert not AuditEntry.objects.exists()


def test_an_erasure_deletes_only_the_overrides_of_the_persons_keys(db, limited):
    limited(per_tenant=True, by="account")
    for key in ("Anne@example.com", "bob@example.com"):
        change_limit("mailer", tenant=12345, key=key, per_period=9)

    for text in ("anne@example.com", "mailer", "12345"):
        erase(Person(text=text))

    assert LimitOverride.objects.get().gate.endswith('"bob@example.com"')


def test_limits_work_for_a_role_that_cannot_read_overrides(db, limited):
    call = limited(per_tenant=True)
    with django_connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE without_overrides; "
            "GRANT ALL ON ALL TABLES IN SCHEMA public TO without_overrides; "
            "GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO without_overrides; "
            "REVOKE ALL ON pgjobs_limit_overrides FROM without_overrides; "
            "SET LOCAL ROLE without_overrides; "
            "SELECT pgjobs_overridden_gates('a', 'z', 1)"
        )

    with pytest.raises(OperationError, match="pgjobs_roles"):
        change_limit("mailer", tenant=7, per_period=1)

    assert started(call, 7, account="ann@example.com") == 2
    assert erase(Person(text="ann@example.com")).jobs == 5
