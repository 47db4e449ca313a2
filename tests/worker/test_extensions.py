"""Another framework takes part in the life of a worker."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from django_pgjobs.worker.extensions import installed
from django_pgjobs.worker.options import connections_needed
from django_pgjobs.worker.worker import ExitReason, Worker
from tests.worker.options import worker_options
from tests.worker.turns import registry_of


@pytest.fixture
def registry(settings):
    """Return a registry whose extension asks for three processes."""
    settings.PGJOBS = {"LISTEN": False}
    registry = registry_of()
    installed[registry] = Mock(
        adapt=lambda options: replace(options, process_concurrency=3), connections_per_child=2
    )
    return registry


def test_an_extension_adapts_the_options_and_learns_of_each_stage(tables, registry):
    worker, extension = Worker(worker_options(), registry), installed[registry]
    worker.stop()

    assert worker.run() is ExitReason.ASKED

    stages = [name.removeprefix("worker_") for name, _, _ in extension.method_calls]
    assert stages == ["starting", "ready", "stopping", "stopped"]
    extension.worker_starting.assert_called_with(worker_options(process_concurrency=3))


def test_the_connections_of_an_extension_count_for_each_child(registry):
    options = worker_options(pool="processes")

    assert connections_needed(options, registry, maintains=False) == 4 + 1 + 3 * (1 + 2)
