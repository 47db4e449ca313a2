"""A filter by argument misses no job silently, and selects none that wasn't meant."""

from __future__ import annotations

from uuid import UUID

import pytest

from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import cancel
from tests.app.jobs import collect
from tests.backend.shop_tasks import nudge

pytestmark = pytest.mark.django_db

TOKEN = UUID(int=0xABC)


@pytest.mark.parametrize(
    ("given", "stored", "is_found"),
    [
        ("7", 7, True),
        (7, "7", True),
        ("-7", -7, True),
        (str(TOKEN), TOKEN, True),
        (TOKEN, str(TOKEN), True),
        (["7", "8"], [7, 8], True),
        ("007", 7, False),
        (7, "007", False),
        (True, "1", False),
        ("1", True, False),
    ],
    ids=repr,
)
def test_an_id_is_found_as_text_or_with_its_type(given, stored, is_found):
    collect.enqueue(code=stored)
    filters = [
        {"payload__code": given},
        {"payload__code__in": [given]},
        {"payload__contains": {"code": given}},
    ]

    assert {ActiveJob.objects.filter(**lookup).exists() for lookup in filters} == {is_found}


def test_a_task_is_found_by_the_text_of_an_id():
    nudge.enqueue(1, 7)

    assert ActiveJob.objects.of_job(nudge).filter(payload__order_id="7").exists()


@pytest.mark.parametrize(
    "lookup", [{"payload__order_id": 7}, {"payload__contains": {"order_id": 7}}]
)
def test_a_filter_that_names_no_job_is_refused_if_a_task_has_the_argument(lookup):
    nudge.enqueue(1, 7)
    collect.enqueue(order_id=7)

    with pytest.raises(OperationError, match="order_id"):
        cancel(ActiveJob.objects.filter(**lookup))

    assert ActiveJob.objects.count() == 2


def test_a_filter_that_names_a_job_leaves_the_tasks():
    nudge.enqueue(1, 7)
    collect.enqueue(order_id=7)

    cancel(ActiveJob.objects.of_job(collect).filter(payload__order_id=7))

    assert ActiveJob.objects.get().job_name == nudge.module_path
