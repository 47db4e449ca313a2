"""Round trips of sending tasks and storing their results."""

from __future__ import annotations

import pytest
from celery import chord

from tests.producer.guards.lookups import production_lookups
from tests.producer.round_trips import count_round_trips

from . import tasks

__all__ = ["production_lookups"]

pytestmark = pytest.mark.usefixtures("production_lookups")


@pytest.mark.usefixtures("tables")
def test_a_chord_takes_one_for_each_member_and_one_for_its_size():
    canvas = chord([tasks.add.s(number, 1) for number in range(10)], tasks.total.s())

    assert count_round_trips(canvas.apply_async) == 11


@pytest.mark.usefixtures("tables")
def test_a_send_and_a_result_take_one_each(app):
    assert count_round_trips(tasks.add.s(1, 2).delay) == 1
    assert count_round_trips(lambda: app.backend.mark_as_done("id", 3)) == 1
