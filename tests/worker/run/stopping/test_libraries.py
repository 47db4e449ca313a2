"""A timeout arrives in the project's code, and inside a library only if that keeps going."""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from subprocess import PIPE, Popen
from traceback import walk_tb

import pytest

from django_pgjobs import operations
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.run.stopping import interrupts
from django_pgjobs.worker.run.stopping.halts import Halted
from django_pgjobs.worker.run.stopping.library_calls import LibraryCall
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.in_process import worker
from tests.worker.run.stopping.late_calls import catching, run, short_patience

__all__ = ["run", "short_patience", "worker"]


@pytest.mark.parametrize(
    "statement",
    [
        "library.request()",
        "return library.request()",
        "response = library.request()\n  seen.append('next')",
        "if not library.request(): seen.append('next')",
        "seen.append(library.request())",
        "for page in library.pages(): seen.append('next')",
        "library.request(ConnectionError())",
        "return library.request(ConnectionError())",
    ],
)
def test_a_library_call_finishes_and_its_except_clause_gets_the_timeout(run, statement):
    assert run(catching(statement)) == ["answered", "caught"]


@pytest.mark.parametrize("statement", ["answer.acquire()", "return answer.acquire()"])
def test_the_projects_own_c_call_gets_the_timeout_in_its_block(run, monkeypatch, statement):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0)

    assert run(catching(statement)) == ["caught"]


def test_not_even_an_assignment_runs_after_the_call(run):
    source = "done = 0\ntry:\n  library.request()\n  done = 1\n  int()\nfinally: seen.append(done)"

    assert run(source) == ["answered", 0]


def test_the_next_statements_except_clause_does_not_get_the_timeout(run):
    source = "text = library.request()\ntry:\n  len(text)\nexcept Exception: seen.append('bad')"

    assert run(source) == ["answered"]
    assert isinstance(run.ended_with, JobTimeout)


@pytest.mark.parametrize(
    "source",
    [
        "library.request()\ntry:\n  seen.append('next')\nfinally: seen.append('closed')",
        "held = None\ntry:\n  held = library.request()\n  seen.append('next')\n"
        "finally:\n  if held: seen.append('closed')",
        "with library.Session():\n  seen.append('next')",
    ],
)
def test_what_the_call_has_acquired_is_released(run, monkeypatch, source):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0)

    assert run(source) == ["answered", "closed"]
    assert isinstance(run.ended_with, JobTimeout)


GUARDED = "try:\n    seen.append('next')\n  finally:\n    seen.append('closed')"


@pytest.mark.parametrize("call", ["library.request()", "answer.acquire()"])
@pytest.mark.parametrize(
    "test",
    [
        "if {}:",
        "if held := {}:",
        "held = {}\nif held:",
        "held = {}\nif held is not None:",
        "if not {}: return\nif True:",
        "while not {}: pass\nif True:",
    ],
)
def test_what_a_tested_call_has_acquired_is_released(run, monkeypatch, test, call):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0)

    assert run(f"{test.format(call)}\n  {GUARDED}")[-1:] == ["closed"]
    assert "next" not in run.seen
    assert isinstance(run.ended_with, JobTimeout)


@pytest.mark.parametrize("otherwise", ["done = 1", "return", "seen.append('other')"])
def test_a_tested_call_that_has_acquired_nothing_is_followed_by_no_statement(run, otherwise):
    source = f"if not library.request():\n  {GUARDED}\nelse:\n  {otherwise}"

    assert run(source) == ["answered"]
    assert isinstance(run.ended_with, JobTimeout)


@pytest.mark.parametrize("otherwise", ["pass", "return", "seen.append('other')"])
def test_the_except_clause_of_a_tested_call_gets_the_timeout(run, otherwise):
    source = f"if not library.request():\n  {GUARDED}\nelse:\n  {otherwise}"

    assert run(catching(source.replace("\n", "\n  "))) == ["answered", "caught"]


def test_a_broad_except_clause_of_a_tested_call_gets_the_timeout(run):
    source = f"if library.request(): return\nif True:\n  {GUARDED}".replace("\n", "\n  ")

    assert run(catching(source).replace("JobTimeout", "Exception")) == ["answered", "caught"]


def test_a_test_of_another_variable_does_not_run_after_the_call(run):
    source = f"is_on = True\nresponse = library.request()\nif is_on:\n  {GUARDED}"

    assert run(source) == ["answered"]


def test_the_error_of_a_late_call_is_the_cause_of_the_timeout(run):
    run("library.request(ConnectionError())")

    assert isinstance(run.ended_with.__cause__, ConnectionError)


def test_the_traceback_ends_near_the_handlers_line(run):
    run("library.request()\nseen.clear()")

    entries = list(walk_tb(run.ended_with.__traceback__))
    assert "handler" in [frame.f_code.co_name for frame, line in entries[-2:]]


def test_a_late_snooze_stays(run, monkeypatch):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", PATIENCE)

    run("try:\n  library.request(Snooze(5))\nexcept Snooze:\n  seen.append('snoozed')")

    assert run.seen == ["answered", "snoozed"]


@pytest.mark.parametrize("call", ["library.poll()", "library.compute()"])
def test_a_library_that_keeps_going_gets_the_timeout(run, settings, call):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 1}

    assert run(catching(call), is_endless=True) == ["caught"]


def test_a_recursive_library_gets_the_timeout_although_the_trace_hook_slows_it_down(run, settings):
    # Long enough for the library to be watched well before it has used up its time.
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 10}

    assert run(catching("library.compute()"), is_endless=True) == ["caught"]


def test_a_library_that_retries_without_a_loop_gets_the_timeout(run, settings):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 1}

    assert run(catching("library.retry()"), is_endless=True)[-1] == "caught"


#: A loop raises the timeout itself, and a sleep gets it from the sender.
LONG_CALLS = [("poll", True), ("back_off", False)]


@pytest.mark.parametrize(("call", "is_endless"), LONG_CALLS)
@pytest.mark.parametrize(
    "statement",
    [
        "seen.append(library.keep_error(library.{}))",
        "return library.keep_error(library.{})",
        "try: library.wrap_error(library.{})\n  except ValueError: seen.append('rejected')",
    ],
)
def test_what_an_interrupted_library_makes_of_the_timeout_is_not_used(
    run, settings, statement, call, is_endless
):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 1}

    assert run(catching(statement.format(call)), is_endless=is_endless) == ["caught"]


@pytest.mark.parametrize(("call", "is_endless"), LONG_CALLS)
def test_a_timeout_that_a_library_passes_on_is_raised_once(
    run, settings, monkeypatch, call, is_endless
):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 1}
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0)
    statement = f"library.clean_up(library.{call}, lambda: seen.append('cleaned'))"
    source = f"{catching(statement)}\nseen.append('next')"

    assert run(source, is_endless=is_endless) == ["cleaned", "caught", "next"]


def test_a_loop_does_not_repeat_a_slow_request(run, short_patience):
    assert run(catching("library.send_all()")) == ["request", "caught"]


@pytest.mark.parametrize(
    ("call", "effect"),
    [
        ("resend()", "request"),
        ("Client().send()", "request"),
        ("Client().send_after_error()", "answered"),
    ],
)
def test_a_recursion_does_not_repeat_a_slow_request(
    run, short_patience, monkeypatch, call, effect
):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0.09)

    assert run(catching(f"library.{call}")) == [effect, "caught"]


def test_a_slow_request_that_is_not_repeated_finishes(run, short_patience):
    assert run(catching("library.Client().send(tries=1)")) == ["request", "finished", "caught"]


@pytest.mark.parametrize(
    ("waits", "is_overdue"), [([200], False), ([1, 1, 200, 2], False), ([30, 30], True)]
)
def test_a_call_may_have_only_one_long_wait(settings, waits, is_overdue):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 10}
    call = LibraryCall()

    for looks in waits:
        for look in range(looks):
            call.note([], has_moved=look == 0)

    assert call.is_overdue() is is_overdue


def test_a_library_does_not_try_again_after_its_sleep(run):
    assert run(catching("library.back_off()")) == ["caught"]


@pytest.mark.parametrize("block", ["if True:", "try: pass\nfinally:"])
def test_a_library_does_not_go_on_after_its_wait_was_ended(run, monkeypatch, block):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0.09)
    source = f"{block} library.request()"

    assert "answered" not in run(source, before_answer=interrupts.stop_sparing_libraries)


@pytest.mark.exhaustive
def test_a_library_does_not_use_half_of_a_killed_programs_output(run, declare, worker, settings):
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 600}
    is_running, has_ended = threading.Event(), threading.Event()

    @declare(name="tests.backup")
    def backup():
        try:
            with Popen(["sleep", "120"], stdout=PIPE) as program:
                run.library.upload(program.stdout, is_running)
        finally:
            has_ended.set()

    job = backup.enqueue()
    with worker():
        assert is_running.wait(PATIENCE)
        operations.force_stop(job)
        assert has_ended.wait(PATIENCE)

    assert run.seen == []


@pytest.mark.parametrize("kind", [Halted, SystemExit])
def test_a_final_exception_does_not_let_a_waiting_call_finish(run, kind):
    assert run("library.request()", kind=kind) == []
    assert isinstance(run.ended_with, kind)


def test_an_installed_function_that_catches_the_timeout_by_name_gets_it(run):
    assert run("library.expect_timeout()") == ["answered", "handled"]


def test_an_installed_package_that_declares_a_job_is_the_projects(run, declare):
    declare(name="tests.installed")(run.library.poll)

    assert run(catching("library.request()")) == ["mistaken", "caught"]


@pytest.fixture
def slow_module(run, tmp_path, monkeypatch):
    source = "from library import answer, seen\nanswer.acquire()\nseen.append('imported')"
    (tmp_path / "slow_module.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "library", run.library)
    yield
    sys.modules.pop("slow_module", None)


def test_an_import_finishes_even_if_it_is_the_projects(run, slow_module):
    source = catching("import slow_module")

    assert run(source, before_answer=interrupts.stop_sparing_libraries) == ["imported", "caught"]


def test_a_halt_ends_an_import(run, slow_module):
    assert run("import slow_module", kind=Halted) == []


def test_a_halt_while_waiting_for_an_import_does_not_hang_the_other_importers(run, slow_module):
    def start(target, *arguments):
        thread = threading.Thread(target=target, args=arguments, daemon=True)
        thread.start()
        wait_until(lambda: is_waiting(thread), "the thread waits for the import")
        return thread

    def is_waiting(thread):
        frame = interrupts.frames_of_thread(thread.ident)[0]
        is_in_lock = frame.f_code.co_qualname == "_ModuleLock.acquire"
        return interrupts.safe_points.is_in_call(frame) if is_in_lock else run.has_arrived(thread)

    def handler():
        __import__("slow_module")
        run.seen.append("went on")

    def is_wanted():
        looks.append(None)
        return halted.is_alive()

    looks = []
    start(__import__, "slow_module")
    halted = start(run.handle, handler)
    healthy = start(__import__, "slow_module")
    interrupt = interrupts.Interrupt(halted.ident, Halted, threading.Lock(), is_wanted)
    sender = threading.Thread(target=interrupt.send, daemon=True)
    sender.start()
    wait_until(lambda: len(looks) > 4 or not sender.is_alive(), "the sender has looked")
    run.answer.release()
    for thread in (halted, healthy, sender):
        thread.join(PATIENCE)

    assert not healthy.is_alive()
    assert run.seen == ["imported"]
    assert isinstance(run.ended_with, Halted)


def test_a_traced_handler_gets_its_timeout_and_keeps_its_tracer(run):
    run.names |= {"sys": sys, "tracer": lambda *event: None}
    source = f"sys.settrace(tracer)\n{catching('library.request()')}\nseen.append(sys.gettrace())"

    assert run(source)[-2:] == ["caught", run.names["tracer"]]


@pytest.mark.quick
@pytest.mark.parametrize("set_tool", [sys.settrace, sys.setprofile])
def test_a_debugger_or_profiler_that_starts_during_the_call_does_not_lose_the_timeout(
    run, set_tool
):
    def start_tool(thread_id):
        # From Python 3.12, this changes the code that all threads run.
        set_tool(lambda *event: None)

    tracer, profiler = sys.gettrace(), sys.getprofile()
    try:
        seen = run(catching("library.request()\n  seen.append('next')"), before_answer=start_tool)
    finally:
        sys.settrace(tracer)
        sys.setprofile(profiler)

    assert seen == ["answered", "caught"]


def test_nothing_is_traced_after_a_timeout(run, monkeypatch):
    # Another test may have left a stuck handler.
    monkeypatch.setattr("django_pgjobs.worker.run.stopping.trace_hooks._trace_hooks", set())
    run.names["sys"] = sys

    assert run(f"{catching('library.request()')}\nseen.append(sys.gettrace())")[-1] is None
    if sys.version_info >= (3, 12):
        with suppress(ValueError):
            int("")
        assert sys.monitoring.get_events(4) == 0
