"""A job gets the same row from each of the three ways to write it: alone, INSERT of many, COPY."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from enum import Enum
from zoneinfo import ZoneInfo

import pytest

from django_pgjobs import Breaker, Limit, enqueue_many
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

BERLIN = ZoneInfo("Europe/Berlin")

#: Not a StrEnum, of which str() is the value.
Kind = Enum("Kind", {"MAIL": "mail"}, type=str)


def written(job, count):
    """Enqueue identical jobs, and return the row of the last one."""
    jobs = [job.enqueue()] if count == 1 else enqueue_many([job.prepare()] * count)
    return ActiveJob.objects.get(pk=jobs[-1].id)


@pytest.mark.parametrize("count", [1, 3, 100])
class TestEachWay:
    def test_a_member_of_an_enum_is_its_value(self, count):
        row = written(noop.using(queue=Kind.MAIL, group=Kind.MAIL), count)

        assert (row.queue_name, row.group_key) == ("mail", "mail")

    def test_an_enum_member_in_the_settings_is_its_value(self, count, settings):
        settings.PGJOBS = {"DEFAULT_QUEUE": Kind.MAIL}

        assert written(noop, count).queue_name == "mail"

    @pytest.mark.parametrize(
        "at",
        [
            datetime(2030, 3, 31, 1, 30, tzinfo=BERLIN),
            datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN),
            datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=20))),
        ],
    )
    def test_times_are_instants(self, count, at):
        row = written(noop.using(at=at, expires=timedelta(hours=2)), count)

        assert row.scheduled_at == at.astimezone(UTC)
        assert row.expires_at - row.scheduled_at == timedelta(hours=2)


def test_a_bulk_insert_distinguishes_the_repeated_dst_hour():
    times = [datetime(2030, 10, 27, 2, 30, fold=n % 2, tzinfo=BERLIN) for n in range(100)]

    enqueue_many(noop.using(at=time).prepare() for time in times)

    assert ActiveJob.objects.values("scheduled_at").distinct().count() == 2


@pytest.mark.usefixtures("tables")
def test_a_limit_holds_whose_name_is_a_member_of_an_enum(declare):
    @declare(limits=Limit(Kind.MAIL, per_minute=1), breaker=Breaker(Kind.MAIL, by="host"))
    def send(*, host: str) -> None:
        pass

    enqueue_many([send.prepare(host="a")] * 2)

    assert len(run_jobs()) == 1
    assert ActiveJob.objects.get().held_by == "limit mail"
    assert Breaker(Kind.MAIL, by="host").name_for(0, {"host": "a"}).startswith("mail/")
