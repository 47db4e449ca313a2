"""Round trips of sending tasks."""

from __future__ import annotations

import pytest
from celery import chord

from tests.producer.test_round_trips import count_round_trips

from . import tasks


@pytest.mark.usefixtures("tables")
def test_a_chord_takes_one_for_each_member_and_one_for_its_size():
    canvas = chord([tasks.add.s(number, 1) for number in range(10)], tasks.total.s())

    assert count_round_trips(canvas.apply_async) == 11
