"""Other queues' options and methods get an error that names ours, and nothing else changes."""

from __future__ import annotations

from unittest.mock import Mock, create_autospec

import pytest

from django_pgjobs.exceptions import InvalidHandler, InvalidPayload, InvalidSchedule
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop

OPTIONS = {
    "retry_delay": "backoff=",
    "min_backoff": "Backoff(",
    "retries": "max_attempts=",
    "max_retries": "max_attempts=",
    "retry": "max_attempts=",
    "time_limit": "timeout=",
    "throws": "discard_on=",
    "depends_on": "after=",
    "hook": "after_ended=",
    "job_id": "unique_key=",
    "ttl": "expires=",
    "result_ttl": "HISTORY_RETENTION",
}
METHODS = {
    "send": "enqueue()",
    "send_with_options": "using(",
    "schedule": "using(delay=",
    "call_local": "enqueue()",
    "defer": "enqueue()",
    "delay": "enqueue()",
}


def test_a_queue_as_first_argument_is_answered_with_its_option(declare):
    with pytest.raises(InvalidHandler, match="queue='mail'"):
        declare("mail", timeout=60)


def test_an_expiry_without_a_schedule_is_answered_with_the_option_of_an_enqueue(declare):
    def greet(): ...

    with pytest.raises(InvalidSchedule, match=r"using\(expires="):
        declare(expires=60)(greet)


class TestUnchanged:
    def test_a_handler_may_have_parameters_of_these_names(self, db, declare):
        @declare
        def named(retries: int, retry_delay: int, job_id: int):
            return [retries, retry_delay, job_id]

        @declare
        def flexible(**arguments):
            return sorted(arguments)

        named.enqueue(retries=1, retry_delay=2, job_id=3)
        flexible.enqueue(**dict.fromkeys(OPTIONS, 1))

        assert [run.result for run in run_jobs()] == [[1, 2, 3], sorted(OPTIONS)]

    def test_its_own_parameter_is_not_called_an_option(self, declare):
        @declare
        def named(order_id: int, retries: int): ...

        @declare
        def flexible(order_id: int, **arguments): ...

        for one in (named, flexible):
            with pytest.raises(InvalidPayload) as raised:
                one.prepare(retries=1)
            assert "max_attempts" not in str(raised.value)

    @pytest.mark.parametrize("name", METHODS)
    def test_a_job_and_its_mocks_still_lack_these_methods(self, name):
        assert name not in dir(noop)
        for one in (noop, noop.using(priority=1), Mock(spec=noop), create_autospec(noop)):
            assert not hasattr(one, name)

    def test_a_project_may_add_such_a_method(self, declare):
        @declare
        def greet(): ...

        greet.send = greet.prepare

        assert greet.send().row.job_name == greet.name
