"""A Sentry client that collects its events, and a value that none of them may contain."""

from __future__ import annotations

import pytest
import sentry_sdk
from sentry_sdk.transport import Transport

ACCOUNT = "DE89-canary"


@pytest.fixture
def events():
    """Turn Sentry on, and return the list of the events that it sends."""
    events = []

    class ListTransport(Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, [envelope.get_event()]))

    client = sentry_sdk.Client(
        dsn="http://key@sentry.invalid/1",
        transport=ListTransport,
        release="test",
        traces_sample_rate=1.0,
        default_integrations=False,
    )
    sentry_sdk.Scope.get_global_scope().set_client(client)
    yield events
    sentry_sdk.Scope.get_global_scope().set_client(None)
    client.close()
