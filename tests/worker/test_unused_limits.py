"""A worker warns of limits for child processes if it has none."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.startup_checks import StartupChecks


@pytest.mark.parametrize("key", ["PROCESS_MAX_JOBS", "PROCESS_MAX_MEMORY_BYTES"])
@pytest.mark.parametrize(
    ("default", "declared", "warns"),
    [("threads", None, True), ("threads", "processes", False), ("processes", None, False)],
)
def test_a_limit_needs_the_process_pool(
    declare, settings, caplog, *, key, default, declared, warns
):
    registry._definitions.clear()

    @declare(pool=declared)
    def leak() -> None: ...

    settings.PGJOBS = {key: 2**30}
    options = WorkerOptions(
        queues=None,
        is_strict=False,
        concurrency=1,
        async_concurrency=1,
        settings=get_settings(),
        pool=default,
    )

    StartupChecks(worker_id="w", options=options, maintains=False, sends_alerts=False).run([])

    assert (key in caplog.text) is warns
