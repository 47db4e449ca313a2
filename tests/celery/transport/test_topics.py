"""Topic bindings match as the AMQP specification says: ``#`` is zero or more words."""

from __future__ import annotations

import pytest
from kombu import Exchange, Queue

from django_pgjobs.models import ActiveJob

from . import tasks

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

#: Each binding, the keys that it matches, and some that it doesn't.
BINDINGS = {
    "#": (["", "a", "a.b"], []),
    "#.#": (["", "a", "a.b"], []),
    "": ([""], ["a"]),
    "*": (["a"], ["", "a.b"]),
    "orders.#": (["orders", "orders.new", "orders.a.b"], ["ordersx", "a.orders"]),
    "#.urgent.#": (["urgent", "orders.urgent", "a.urgent.b"], ["urgently", "notsourgent"]),
    "a.#.b": (["a.b", "a.x.b", "a.x.y.b"], ["ab", "a.xb", "a"]),
    "*.#": (["a", "a.b"], [""]),
    "e-mail.*": (["e-mail.x", "e-mail."], ["e-mail", "e-mail.x.y"]),
    "c++.a*": (["c++.a*"], ["cc.a*", "c++.aa"]),
}


def test_a_wildcard_may_stand_for_no_word():
    tasks.add.apply_async((1, 2), exchange="news", routing_key="feed")

    assert ActiveJob.objects.get().queue_name == "feeds"


def test_tasks_and_events_are_matched_by_words(app, connection):
    with app.connection() as broker:
        channel = broker.default_channel
        for number, (binding, (matching, others)) in enumerate(BINDINGS.items()):
            name = f"topic{number}"
            Queue(name, Exchange(name, type="topic"), binding)(channel).declare()
            table = channel.get_table(name)
            ((_, pattern, _),) = table
            keys = matching + others

            routed = [key for key in keys if channel.typeof(name).lookup(table, name, key, None)]
            # The database matches the keys of events.
            query = "SELECT key FROM unnest(%s::text[]) AS key WHERE key ~ %s"
            received = [key for (key,) in connection.execute(query, [keys, pattern])]

            assert routed == received == matching, binding
