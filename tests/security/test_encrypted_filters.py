"""A filter never takes ciphertext for a value, and says so."""

from __future__ import annotations

import pickle

import pytest
from django.db import connection
from django.db.models import Count, Q

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import cancel
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

FILTERS = {
    "payload__visit": 1,
    "payload__visit__in": [2, 3],
    "payload__visit__gt": 0,
    "payload__visit__range": (2, 3),
    "payload__visit__contains": [1],
    "payload__visit__room": 1,
    "payload__visit__icontains": "a",
    "payload__contains": {"visit": 1},
    "payload": {"visit": 1, "text": "See you"},
}


@pytest.fixture(autouse=True)
def _encrypting(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}


@pytest.fixture
def deploy(declare):
    def remind(visit, text):
        return visit

    def deploy(name="remind", tenant=0, **options):
        job = declare(name=name, **options)(remind)
        for visit in (1, 2, 3):
            job.using(tenant=tenant).enqueue(visit, "See you")
        return ActiveJob.objects.of_job(job)

    return deploy


@pytest.mark.parametrize("lookup", FILTERS)
def test_a_filter_on_an_encrypted_argument_is_refused(deploy, lookup):
    jobs = deploy()
    condition = Q((lookup, FILTERS[lookup]))

    for query in (jobs.filter(condition), jobs.exclude(condition)):
        with pytest.raises(OperationError, match="remind encrypts"):
            query.count()


@pytest.mark.quick
@pytest.mark.parametrize("names_job", [True, False])
def test_a_refused_cancellation_changes_nothing(deploy, names_job):
    named = deploy()
    jobs = named if names_job else ActiveJob.objects

    with pytest.raises(OperationError, match="'visit'"):
        cancel(jobs.exclude(payload__visit__in=[2, 3]))

    assert len(run_jobs()) == 3


def test_a_backlog_from_an_earlier_declaration_is_noticed(deploy):
    deploy(tenant=7)
    jobs = deploy(tenant=8, encrypt=["text"]).filter(payload__visit=1)

    with pytest.raises(OperationError, match="'visit'"):
        jobs.count()
    assert jobs.of_tenant(8).count() == 1


class TestReadableArguments:
    @pytest.mark.parametrize(
        "options", [{"encrypt": ["text"]}, {"encrypt": False}, {"unique_by": "visit"}]
    )
    def test_they_cancel_their_job(self, deploy, options):
        cancel(deploy(**options).exclude(payload__visit__in=[2, 3]))

        assert sorted(run.result for run in run_jobs()) == [2, 3]

    def test_a_filter_must_name_its_job_if_another_encrypts_the_argument(self, deploy):
        deploy()
        deploy("plain", encrypt=False)
        either = Q(job_name="remind") | Q(job_name="plain", payload__visit=1)

        assert ActiveJob.objects.filter(either).count() == 4
        with pytest.raises(OperationError, match="of_job"):
            ActiveJob.objects.filter(payload__visit=1).count()

    def test_an_aggregate_reads_only_the_jobs_of_its_query(self, deploy):
        encrypted = deploy()
        plain = deploy("plain", encrypt=False)
        first_visits = Count("pk", filter=Q(payload__visit=1))

        assert plain.aggregate(jobs=first_visits) == {"jobs": 1}
        for jobs in (encrypted, plain | encrypted, plain | ActiveJob.objects.filter(priority=0)):
            with pytest.raises(OperationError, match="'visit'"):
                jobs.aggregate(jobs=first_visits)

    def test_so_are_the_stored_form_and_the_presence_of_an_argument(self, deploy):
        jobs = deploy()

        assert jobs.filter(payload=jobs.first().payload).count() == 1
        assert jobs.filter(payload__visit__isnull=False).count() == 3

    def test_a_text_search_survives_pickling(self, deploy):
        jobs = deploy(encrypt=["visit"]).filter(payload__text__istartswith="see")

        assert pickle.loads(pickle.dumps(jobs)).all().count() == 3  # noqa: S301

    def test_an_index_still_serves_them(self, deploy):
        with connection.cursor() as cursor:
            cursor.execute("CREATE INDEX by_visit ON jobs_active ((payload -> 'visit'))")
            cursor.execute("SET LOCAL enable_seqscan = off")
        deploy(encrypt=["text"])

        assert "by_visit" in ActiveJob.objects.filter(payload__visit=1).explain()
