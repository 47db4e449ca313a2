"""The statements of leader election."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.maintenance.stand_in import take_stand_in_lease
from django_pgjobs.store.maintenance.upkeep import resign_leadership, take_leadership
from django_pgjobs.store.monitoring.workers import read_vitals
from tests.store import rows
from tests.store.access import database_access
from tests.store.rows import FUTURE, HOUR, PAST, select

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)


class TestLeadership:
    """One leader at a time."""

    def take(self, leader, term=MINUTE, name="maintenance"):
        return take_leadership(connection, name=name, leader_id=leader, term=term)

    def test_the_first_candidate_becomes_and_stays_leader(self):
        assert self.take("a")
        assert not self.take("b")
        assert self.take("a")

    def test_each_name_has_its_own_leader(self):
        assert self.take("a")
        assert self.take("b", name="other")

    def test_an_expired_term_can_be_taken_over(self):
        assert self.take("a", term=-MINUTE)
        assert self.take("b")
        assert not self.take("a")

    def test_only_the_leader_can_resign_and_then_another_takes_over(self):
        assert self.take("a")

        resign_leadership(connection, name="maintenance", leader_id="b")
        assert not self.take("b")
        resign_leadership(connection, name="maintenance", leader_id="a")
        assert self.take("b")


class TestStandIns:
    """A stand-in leads only while no other process does."""

    def take(self, leader, term=MINUTE):
        return take_stand_in_lease(connection, name="stand-in", leader_id=leader, term=term)

    def test_one_stand_in_leads_until_its_term_expires(self):
        assert self.take("a")
        assert not self.take("b")
        assert self.take("a", term=HOUR)
        assert select("leader_id", "maintenance_leader", "expires_at > now() + '30 min'") == ["a"]

        connection.cursor().execute("UPDATE maintenance_leader SET expires_at = %s", [PAST])

        assert self.take("b")
        assert not self.take("a")

    def test_dedicated_maintenance_wins_at_once(self):
        assert self.take("a")

        assert take_leadership(connection, name="maintenance", leader_id="b", term=MINUTE)

        assert not self.take("a")
        assert read_vitals(connection, lost_after=MINUTE).leader_id == "b"

    @pytest.mark.parametrize("expires_at", [PAST, FUTURE])
    def test_the_lease_of_a_dead_leader_is_no_obstacle(self, expires_at):
        rows.insert("maintenance_leader", name="maintenance", leader_id="b", expires_at=expires_at)

        assert self.take("a")


def test_a_leader_is_replaced_after_the_clock_was_set_back():
    rows.insert("maintenance_leader", name="a", leader_id="dead", expires_at=FUTURE)

    assert upkeep.take_leadership(connection, name="a", leader_id="new", term=HOUR)


def test_a_leader_resigns_only_the_given_lease():
    for name in "ab":
        upkeep.take_leadership(connection, name=name, leader_id="leader", term=HOUR)

    upkeep.resign_leadership(connection, name="a", leader_id="leader")

    assert select("name", "maintenance_leader") == ["b"]


def test_a_leader_extends_its_own_term():
    rows.insert("maintenance_leader", name="a", leader_id="leader", expires_at=PAST)

    upkeep.take_leadership(connection, name="a", leader_id="leader", term=HOUR)

    assert select("name", "maintenance_leader", "expires_at >= now() + '1 hour'") == ["a"]
