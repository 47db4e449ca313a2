"""The events that tell a browser where to continue, and whether to reconnect."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync
from django.db import OperationalError, ProgrammingError

from django_pgjobs.exceptions import ShardUnavailable
from django_pgjobs.producer.handles.event_stream import astream_events, stream_events
from django_pgjobs.producer.handles.output import JobOutput


def outputs_until(error):
    yield JobOutput("Hello", "1-2-2-0", False, False, False, "running")
    raise error


def read_sync(outputs):
    return list(stream_events(outputs))


def read_async(outputs):
    async def follow():
        for output in outputs:
            yield output

    async def read():
        return [event async for event in astream_events(follow())]

    return async_to_sync(read)()


@pytest.mark.parametrize("read", [read_sync, read_async])
class TestErrors:
    @pytest.mark.parametrize("error", [OperationalError(), ShardUnavailable({})], ids=repr)
    def test_after_an_outage_the_browser_continues_from_its_position(self, read, error):
        first, last = read(outputs_until(error))

        assert first.startswith("id: 1-2-2-0\n")
        assert last == "retry: 1000\n\n"

    def test_any_other_error_is_raised(self, read):
        with pytest.raises(ProgrammingError):
            read(outputs_until(ProgrammingError()))
