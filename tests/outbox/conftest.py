"""Brokers that tests send events to."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.programs import require_program

from .brokers import BROKERS, Broker

_SLOW_TO_START = {"sqs": [pytest.mark.slow], "rabbitmq": [pytest.mark.exhaustive]}


@pytest.fixture(
    scope="module",
    params=[pytest.param(name, marks=_SLOW_TO_START.get(name, ())) for name in BROKERS],
)
def broker(request: Any, tmp_path_factory: Any) -> Iterator[Broker]:
    """Run each broker. Where there is none the test is skipped, but not in CI."""
    program, make = BROKERS[request.param]
    if program is not None:
        require_program(program)
    with make(tmp_path_factory.mktemp(request.param)) as broker:
        yield broker
        if broker.server is not None:
            broker.server.kill()
