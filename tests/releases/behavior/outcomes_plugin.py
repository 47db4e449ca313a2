"""A pytest plugin that writes each test's outcome to ``outcomes.json``."""

from __future__ import annotations

import json


def pytest_terminal_summary(terminalreporter, config):
    # The last kind wins: a test that passes may still have an error in its teardown.
    outcomes = {
        report.nodeid: report.outcome
        for kind in ("passed", "skipped", "failed", "error")
        for report in terminalreporter.stats.get(kind, ())
    }
    (config.rootpath / "outcomes.json").write_text(json.dumps(outcomes), encoding="utf-8")
