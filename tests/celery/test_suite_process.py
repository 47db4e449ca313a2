"""Some of Celery's own integration tests, for the installed version of Celery."""

from __future__ import annotations

import os

import pytest

from tests.celery.suite.running import Setup, run_suite
from tests.programs import require_program
from tools.upstream_tests import FetchError, find_tests

pytestmark = pytest.mark.exhaustive

#: Every supported version of Celery has these, and none sleeps or has a short timeout.
TESTS = (
    "test_tasks.py::test_tasks::test_basic_task",
    "test_tasks.py::test_tasks::test_properties",
    "test_tasks.py::test_tasks::test_unicode_task",
    "test_canvas.py::test_chain::test_simple_chain",
    "test_canvas.py::test_chain::test_complex_chain",
    "test_canvas.py::test_chain::test_parent_ids",
    "test_canvas.py::test_chain::test_chain_child_replaced_with_chain_middle",
    "test_canvas.py::test_chain::test_chain_of_chords_with_two_tasks",
    "test_canvas.py::test_chain::test_nested_chain_group_mid",
    "test_canvas.py::test_group::test_nested_group",
    "test_canvas.py::test_group::test_nested_group_chord_counting_mixed",
    "test_canvas.py::test_chord::test_add_chord_to_chord",
    "test_canvas.py::test_chord::test_add_to_chord",
    "test_canvas.py::test_chord::test_chord_header_child_replaced_with_chain_last",
    "test_canvas.py::test_chord::test_chord_in_chords_with_chains",
    "test_canvas.py::test_chord::test_empty_header_chord",
    "test_canvas.py::test_chord::test_error_propagates_from_chord",
    "test_canvas.py::test_chord::test_error_propagates_from_chord2",
    "test_canvas.py::test_chord::test_nested_chord",
    "test_canvas.py::test_chord::test_nested_chord_group_chain_group_tail",
    "test_canvas.py::test_chord::test_replaced_nested_chord",
    "test_canvas.py::test_chord::test_single_task_header",
)


@pytest.mark.parametrize(
    "worker", ["celery", pytest.param("pgjobs_worker", marks=pytest.mark.exhaustive)]
)
def test_celery_passes_its_own_tests_with_our_transport_and_backend(conninfo, tmp_path, worker):
    require_program("redis-server")
    try:
        find_tests("celery", "t")
    except FetchError as error:
        if "CI" in os.environ:
            raise
        pytest.skip(str(error))
    selection = [f"t/integration/{name}" for name in TESTS]
    setup = Setup(worker, backend="pgjobs")

    outcomes = run_suite(conninfo, tmp_path, setup, parts=1, threads=False, selection=selection)

    for name, outcome in outcomes.items():
        assert outcome.word == "passed", f"{name}\n{outcome.details}"
    assert outcomes.keys() == set(TESTS)
