"""Definitions are found by name, and a name means one function."""

from __future__ import annotations

from types import FunctionType

import pytest

from django_pgjobs import Breaker
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.exceptions import DuplicateJobName, UnknownJob

pytestmark = pytest.mark.quick


def send():
    pass


def post():
    pass


@pytest.fixture
def empty():
    return Registry()


def define(function, name="mail"):
    return JobDefinition(name=name, function=function)


def compile_send():
    """Return a newly compiled function, as importing its module again would."""
    namespace = {"__name__": "shop.jobs"}
    exec("def send():\n    pass\n", namespace)  # noqa: S102
    return namespace["send"]


def make_handler(kind):
    def handle():
        return kind

    return handle


def line_of(function):
    return function.__code__.co_firstlineno


def test_a_definition_is_found_by_its_name(empty):
    definition = define(send)

    empty.add(definition)

    assert empty.get("mail") is empty.find("mail") is definition
    assert list(empty) == [definition]
    assert len(empty) == 1
    assert "mail" in empty
    assert empty.find("post") is None


def test_two_functions_of_one_name_are_rejected(empty):
    empty.add(define(send))

    with pytest.raises(DuplicateJobName) as caught:
        empty.add(define(post))

    assert "'mail'" in str(caught.value)
    for function in (send, post):
        assert f"{__name__}.{function.__name__} (line {line_of(function)})" in str(caught.value)
    assert empty.get("mail").function is send


def test_a_name_that_is_used_twice_in_one_module_is_rejected(empty):
    """For example, a job that was copied and pasted but not renamed."""
    text = "def send():\n    pass\n\n\ndef send(x):\n    pass\n"
    functions = [compile_function(text, which) for which in (0, 1)]
    empty.add(define(functions[0]))

    with pytest.raises(DuplicateJobName):
        empty.add(define(functions[1]))


def compile_function(text, which):
    code = [
        const for const in compile(text, "jobs.py", "exec").co_consts if hasattr(const, "co_name")
    ]
    return FunctionType(code[which], {"__name__": "shop.jobs"})


def test_a_module_that_is_imported_again_replaces_its_definitions(empty):
    empty.add(define(compile_send()))
    again = define(compile_send())

    empty.add(again)

    assert empty.get("mail") is again


def test_the_same_function_may_be_declared_again(empty):
    empty.add(define(send))

    empty.add(define(send))

    assert len(empty) == 1


def test_handlers_made_in_a_loop_need_names_of_their_own(empty):
    empty.add(define(make_handler("a")))

    with pytest.raises(DuplicateJobName, match=r"@job\(name="):
        empty.add(define(make_handler("b")))


def test_a_job_may_be_declared_while_an_unknown_name_is_explained(empty):
    class Interrupted(str):
        """A name that declares a job when it is compared, as another thread could."""

        __slots__ = ()

        def rpartition(self, separator):
            empty.add(define(post, name="zip"))
            return super().rpartition(separator)

    empty._definitions[Interrupted("mail")] = define(send)

    assert "'mail'?" in empty.explain_missing("mial")
    assert "zip" in empty


@pytest.mark.parametrize(
    ("name", "guess"), [("mial", " Did you mean 'mail'?"), ("other", ""), (7, "")]
)
def test_an_unknown_name_lists_the_known_ones(empty, name, guess):
    empty.add(define(send))
    empty.add(define(post, name="zip"))

    with pytest.raises(UnknownJob) as caught:
        empty.get(name)

    message = str(caught.value)
    assert all(part in message for part in (repr(name), guess, "INSTALLED_APPS", "mail, zip"))
    assert ("'mail'" in message) is bool(guess)


def test_an_empty_registry_says_so(empty):
    assert empty.explain_missing("mail").endswith("Known: none.")


def test_the_jobs_of_installed_apps_are_registered():
    assert "tests.noop" in registry


def test_a_renamed_job_is_guessed_without_listing_every_name(empty):
    for name in ("mail_digest", "send_sms", *(f"other_{number}" for number in range(10))):
        empty.add(define(send, name=f"shop.jobs.{name}"))

    assert "shop.jobs.mail_digest" in empty.explain_missing("shop.jobs.send_digest")
    assert "other_" not in empty.explain_missing("shop.jobs.unrelated")


def test_a_definition_is_removed_with_its_former_names(empty):
    definition = JobDefinition(name="mail", function=send, former_names="letter")
    empty.add(definition)

    empty.remove(definition)

    assert empty.names == []


def test_a_failure_hook_has_its_own_payload_version(empty):
    hook = define(post, "undo")
    empty.add(JobDefinition(name="mail", function=send, payload_version=2, on_failure=hook))

    assert [one.version for one in empty.hooks(queue="default", max_attempts=3)] == [1]


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, ("usual", 0, 3)), ({"queue": "own", "priority": 5, "max_attempts": 9}, ("own", 5, 9))],
)
def test_a_failure_hook_has_its_own_options_under_every_name(empty, options, expected):
    hook = JobDefinition(name="undo", function=post, **options)
    of_job = {"queue": "mail", "priority": 1, "max_attempts": 1, "former_names": "letter"}
    empty.add(JobDefinition(name="mail", function=send, on_failure=hook, **of_job))

    hooks = empty.hooks(queue="usual", max_attempts=3)

    assert [one.job_name for one in hooks] == ["mail", "letter"]
    assert {(one.queue, one.priority, one.max_attempts) for one in hooks} == {expected}


def test_a_reloaded_job_may_change_its_limit_and_its_breaker(empty):
    for number in (1, 2):
        breaker = Breaker("smtp", probes=number)
        empty.add(JobDefinition(name="mail", function=send, concurrency=number, breaker=breaker))

    assert (empty.limits()[0].concurrency, empty.breakers()[0].probes) == (2, 2)


def test_every_addition_and_removal_changes_the_version(empty):
    versions = {empty.version}

    for change in (empty.add, empty.remove, empty.add):
        change(define(send))
        versions.add(empty.version)

    assert len(versions) == 4


def test_each_finder_is_asked_for_an_unknown_name(empty):
    definition = define(send)
    empty.finders += [{}.get, {"mail": definition}.get]

    assert (empty.find("mail"), empty.load("mail")) == (None, definition)


def test_a_worker_runs_each_discoverer_once(empty):
    calls = []
    empty.discoverer = lambda _: calls.append("modules") or []
    empty.worker_discoverer = lambda _: calls.append("worker")

    empty.discover_as_worker()
    empty.discover_as_worker()

    assert calls == ["modules", "worker"]
