"""Commands look for names and ids on all shards."""

from __future__ import annotations

import pytest
from django.core.management import CommandError

from django_pgjobs.shards import on_shard
from tests import factories
from tests.management.calls import answer

from .conftest import ABROAD, AT_HOME, down
from .jobs import where

pytestmark = pytest.mark.usefixtures("shards")


@pytest.mark.slow
def test_a_name_that_only_one_shard_knows_is_found(capsys):
    with on_shard("eu"):
        job = factories.pending_job(job_name="old.remind", queue_name="payroll")

    found = answer("pgjobs_list", "--job=remind", "--queue=payroll")

    assert [[one["id"] for one in jobs] for jobs in found.values()] == [[], [job.id]]
    assert capsys.readouterr().err == ""


def test_no_name_is_called_a_typo_while_a_shard_is_down():
    with down("eu"), pytest.raises(CommandError, match=r"eu: .* cannot be reached"):
        answer("pgjobs_list", "--queue=defaults")


def test_an_id_is_not_unknown_just_because_another_shard_has_it():
    ids = [where.using(tenant=tenant).enqueue(number=1).id for tenant in (AT_HOME, ABROAD)]

    shown = answer("pgjobs_show", *ids, "--shard=home,eu")

    assert [job["id"] for jobs in shown.values() for job in jobs] == ids
    with pytest.raises(CommandError, match=f"Job {ids[1]} "):
        answer("pgjobs_cancel", ids[1], "--shard=home")
