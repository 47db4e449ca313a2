"""A bulk redrive runs by its filter, in either form that a release has stored."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob, BulkAct
from django_pgjobs.operations import UnsuccessfulFilter
from django_pgjobs.operations.bulk import requests, work_on
from django_pgjobs.operations.filters import RedriveFilter
from tests import factories
from tests.releases.schemas import migrate_old_rows


@pytest.mark.parametrize("has_list", [False, True])
def test_a_redrive_selects_by_its_filter(db, has_list):
    down = factories.dead_job(error_class="a.Down")
    factories.dead_job(error_class="a.Gone")
    wanted = UnsuccessfulFilter(error_classes="a.Down")
    action = requests.ask(None, "redrive", wanted, total=1)
    assert (action.wanted["error_classes"], action.options) == ("a.Down", {})
    if has_list:
        # As 0.14.4 stores it.
        BulkAct.objects.update(
            wanted={"filter": "chosen", "ids": [down.pk]}, options={"filter": action.wanted}
        )
        migrate_old_rows()

    work_on(action.pk)

    assert requests.requested_filter(BulkAct.objects.get()) == RedriveFilter.like(wanted)
    assert ActiveJob.objects.get().pk == down.pk
