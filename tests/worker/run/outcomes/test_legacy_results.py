"""Both stored forms of a result read the same. tests/releases has the older readers."""

from __future__ import annotations

import json

import pytest
from django.core.management import call_command
from django.db import connection
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs import job
from django_pgjobs.definitions.arguments.payloads import not_stored_reason
from django_pgjobs.migrations._origin import FROM_0_3
from django_pgjobs.models import CompletedJob
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.run.outcomes import legacy_results

PAIR = {"$tuple": [1, 2]}


@job
def make_pair():
    return 1, 2


@pytest.mark.parametrize(("choice", "stored"), [(True, {"$unkept": PAIR}), (False, PAIR)])
def test_the_setting_changes_only_the_stored_form(db, settings, capsys, choice, stored):
    settings.PGJOBS = {**getattr(settings, "PGJOBS", {}), "LEGACY_RESULTS": choice}
    enqueued = make_pair.enqueue()

    run_jobs()

    assert CompletedJob.objects.get().result == stored
    assert not_stored_reason(stored) is None
    assert enqueued.result == (1, 2)
    call_command("pgjobs_show", enqueued.id, "--json")
    assert json.loads(capsys.readouterr().out)["result"] == PAIR


def test_a_database_from_0_3_gets_the_old_form_unless_that_is_turned_off(
    tables, settings, request
):
    recorder = MigrationRecorder(connection)
    recorder.record_applied(*FROM_0_3)
    request.addfinalizer(lambda: recorder.record_unapplied(*FROM_0_3))
    legacy_results._is_from_0_3.cache_clear()
    request.addfinalizer(legacy_results._is_from_0_3.cache_clear)

    for choice, is_legacy in ((None, True), (False, False)):
        settings.PGJOBS = {"LEGACY_RESULTS": choice}
        assert legacy_results.has_legacy_results("default") is is_legacy
