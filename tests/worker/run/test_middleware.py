"""Middleware around handlers."""

from __future__ import annotations

import asyncio
import sys
from contextvars import ContextVar
from datetime import timedelta
from types import ModuleType

import pytest
from asgiref.sync import iscoroutinefunction
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed
from django.utils.decorators import (
    async_only_middleware,
    sync_and_async_middleware,
    sync_only_middleware,
)

from django_pgjobs import JobContext, Retry, Snooze
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.run.handler_call import async_chain, sync_chain

pytestmark = pytest.mark.quick

MODULE = "tests_middleware_of_this_test"


@pytest.fixture(params=["sync", "async"])
def run(request, monkeypatch):
    """Return a function that calls a handler through middleware, in a thread or in a loop."""
    module = ModuleType(MODULE)
    monkeypatch.setitem(sys.modules, MODULE, module)

    def run(result, *factories, arguments=None, is_async=request.param == "async", **options):
        paths = []
        for number, factory in enumerate(factories):
            setattr(module, f"factory_{number}", factory)
            paths.append(f"{MODULE}.factory_{number}")
        registry = Registry()
        handler = handler_of(result, is_async=is_async)
        registry.add(JobDefinition(name="tests.job", function=handler, **options))
        context = JobContext(id=7, name="tests.job", arguments=arguments or {})
        if is_async:
            return asyncio.run(async_chain(paths, registry)(context))
        return sync_chain(paths, registry)(context)

    run.is_async = request.param == "async"
    return run


def handler_of(result, *, is_async):
    """Return a handler that returns or raises ``result``, or what it returns for its arguments."""

    def handler(context, **kwargs):
        value = result(context, **kwargs) if callable(result) else result
        if isinstance(value, BaseException):
            raise value
        return value

    async def async_handler(context, **kwargs):
        value = handler(context, **kwargs)
        return await value if asyncio.iscoroutine(value) else value

    return async_handler if is_async else handler


def marking(mark, *, decorate=sync_and_async_middleware, seen=None):
    """Return sync or async middleware that adds marks before and after the result."""

    def factory(get_result):
        async def async_middleware(context):
            if seen is not None:
                seen.append((mark, "async"))
            return f"{mark}({await get_result(context)})"

        def middleware(context):
            if seen is not None:
                seen.append((mark, "sync"))
            return f"{mark}({get_result(context)})"

        return async_middleware if iscoroutinefunction(get_result) else middleware

    return decorate(factory)


def test_no_middleware_is_no_chain():
    assert sync_chain([], Registry()) is None
    assert async_chain([], Registry()) is None


def test_the_first_is_the_outermost(run):
    assert run("x", marking("a"), marking("b")) == "a(b(x))"


def test_hybrid_middleware_takes_the_mode_of_the_handler(run):
    seen = []

    run("x", marking("a", seen=seen), marking("b", seen=seen))

    mode = "async" if run.is_async else "sync"
    assert seen == [("a", mode), ("b", mode)]


def test_sync_only_and_async_only_middleware_is_adapted(run):
    seen = []
    decorators = (sync_only_middleware, async_only_middleware, lambda factory: factory)

    result = run("x", *(marking(f"m{n}", decorate=d, seen=seen) for n, d in enumerate(decorators)))

    assert result == "m0(m1(m2(x)))"
    assert [mode for _, mode in seen] == ["sync", "async", "sync"]


def test_the_worker_warns_of_sync_middleware_in_the_event_loop(run, caplog):
    run("x", marking("a", decorate=async_only_middleware), marking("b"))
    assert caplog.text == ""

    run("x", marking("a", decorate=sync_only_middleware))

    assert ("is synchronous" in caplog.text) is run.is_async


def test_middleware_may_return_without_calling_the_handler(run):
    def factory(get_result):
        return lambda context: "cached"

    assert run(AssertionError("must not run"), factory) == "cached"


def test_middleware_may_change_the_arguments(run):
    def factory(get_result):
        def middleware(context):
            context.arguments["number"] += 1
            return get_result(context)

        return middleware

    assert run(lambda context, number: number, factory, arguments={"number": 1}) == 2


@pytest.mark.parametrize("error", [Retry("later"), Snooze(timedelta(hours=1)), ValueError("no")])
def test_exceptions_of_the_handler_pass_through_middleware(run, error):
    seen = []

    def factory(get_result):
        def middleware(context):
            try:
                return get_result(context)
            except (Exception, Retry, Snooze) as raised:
                seen.append(raised)
                raise

        return middleware

    with pytest.raises(type(error)) as raised:
        run(error, marking("a"), factory)

    assert raised.value is error
    assert seen == [error]


def test_middleware_may_turn_an_error_into_a_success(run):
    def factory(get_result):
        def middleware(context):
            try:
                return get_result(context)
            except ValueError:
                return "never mind"

        return middleware

    assert run(ValueError("no"), factory) == "never mind"


def test_middleware_may_raise(run):
    def factory(get_result):
        def middleware(context):
            raise Snooze(timedelta(hours=1))

        return middleware

    with pytest.raises(Snooze):
        run("x", factory)


def test_middleware_sees_the_timeout_of_a_coroutine(run):
    seen = []

    @async_only_middleware
    def factory(get_result):
        async def middleware(context):
            try:
                return await get_result(context)
            except JobTimeout as error:
                seen.append(error)
                raise

        return middleware

    async def wait():
        await asyncio.sleep(60)

    with pytest.raises(JobTimeout):
        run(
            lambda context: wait(),
            factory,
            is_async=True,
            timeout=timedelta(milliseconds=10),
        )

    assert len(seen) == 1


def test_a_context_variable_reaches_the_handler(run):
    variable = ContextVar("variable", default="unset")

    def factory(get_result):
        def middleware(context):
            variable.set("set")
            return get_result(context)

        return middleware

    assert run(lambda context: variable.get(), factory) == "set"
    # The test's loop has its own context. For a thread, Execution takes care of that.
    variable.set("unset")


def test_middleware_not_used_is_skipped(run):
    def unused(get_result):
        raise MiddlewareNotUsed("not here")

    assert run("x", marking("a"), unused, marking("b")) == "a(b(x))"


def test_a_factory_that_returns_none_is_an_error(run):
    def forgetful(get_result):
        pass

    with pytest.raises(ImproperlyConfigured, match="returned None"):
        run("x", forgetful)


def no_mode(get_result):
    return get_result


no_mode.sync_capable = no_mode.async_capable = False


@pytest.mark.parametrize(
    ("path", "problem"),
    [
        ("nowhere.at_all", "'nowhere.at_all'.*No module named"),
        (f"{__name__}.absent", 'does not define a "absent"'),
        (f"{__name__}.MODULE", "MODULE.*callable"),
        (f"{__name__}.no_mode", "sync_capable.*async_capable"),
    ],
)
def test_a_path_that_leads_to_no_middleware_is_an_error(path, problem):
    for chain in (sync_chain, async_chain):
        with pytest.raises(ImproperlyConfigured, match=problem):
            chain([path], Registry())
