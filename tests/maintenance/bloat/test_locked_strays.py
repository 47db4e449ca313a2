"""A row below the lowest epoch is found even if it is locked during the first scan."""

from __future__ import annotations

from math import inf

import pytest

from tests import factories
from tests.maintenance.held_vacuum import keeper


@pytest.fixture(autouse=True)
def third_epoch(connection):
    for sequence in ("jobs_epoch", "jobs_running_epoch"):
        connection.execute("SELECT setval(%s, 3), setval(%s, 3)", [sequence, f"{sequence}_low"])


@pytest.mark.parametrize("make", [factories.pending_job, factories.running_job])
def test_the_scan_is_repeated_until_it_has_moved_the_row(connect, connection, make):
    stray = make(epoch=1)
    keep = keeper()
    holder = connect()

    with holder.transaction():
        holder.execute("SELECT FROM jobs_active FOR UPDATE")
        while_locked = keep.run_once(connection, batch_size=100)
    afterward = keep.run_once(connection, batch_size=100)

    assert afterward.touched == [stray.id]
    assert while_locked.max_sleep == 0
    assert afterward.max_sleep == inf
