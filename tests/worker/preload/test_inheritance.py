"""A forked child shares nothing by accident."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys

import pytest

from django_pgjobs.worker.preload.inheritance import find_lost_threads
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow


@pytest.fixture
def port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


@pytest.mark.parametrize("has_pool", sample([False, True]))
def test_a_query_at_import_leaves_no_session_to_share(shop, has_pool):
    code = """
        from django.db import connection
        def observe():
            return connection.cursor().execute("SELECT pg_backend_pid()").fetchone()[0]
        observe()
    """
    settings = f'DATABASES["default"]["OPTIONS"] = {{"pool": {has_pool}}}'
    worker = shop.start(code, settings=settings)

    assert len(set(shop.observe(3))) == 3
    assert "--preload" not in worker.output()


@pytest.mark.exhaustive
def test_a_cache_that_ignores_close_is_dropped(shop, port):
    """Django's backend for Redis is one."""
    code = f"""
        import socket
        from django.core.cache import cache
        cache.client = [socket.create_connection(("127.0.0.1", {port}))]
        cache.client.append(cache.client)
        def observe():
            return hasattr(cache, "client")
    """
    shop.start(code)

    assert shop.observe() == [False]


@pytest.mark.exhaustive
def test_an_open_connection_is_named_and_children_are_interpreters(shop, port):
    worker = shop.start(f"import socket; CLIENT = socket.create_connection(('127.0.0.1', {port}))")

    assert f"127.0.0.1 port {port}" in worker.output()
    assert not shop.run()[0]["is_forked"]


@pytest.mark.exhaustive
def test_so_is_a_connection_that_the_template_opens_later(shop, port):
    code = f"""
        import socket
        clients = []
        def connect():
            clients.append(socket.create_connection(("127.0.0.1", {port})))
        os.register_at_fork(after_in_child=connect)
    """
    worker = shop.start(code)

    assert [result["is_forked"] for result in shop.run(2)] == [False, False]
    assert worker.output().count(f"127.0.0.1 port {port}") == 1


@pytest.mark.exhaustive
def test_datagram_and_listening_sockets_are_left_alone(shop, port):
    code = f"""
        import socket
        STATSD = socket.socket(type=socket.SOCK_DGRAM)
        STATSD.connect(("127.0.0.1", {port}))
        METRICS = socket.create_server(("127.0.0.1", 0))
        socket.setdefaulttimeout(0.001)
        def observe():
            return os.get_blocking(METRICS.fileno())
    """
    shop.start(code)

    assert shop.observe() == [True]


@pytest.mark.skipif(sys.platform != "linux", reason="--preload needs Linux")
def test_output_to_the_journal_is_no_open_connection():
    program = (
        "import os, sys; from django_pgjobs.worker.preload import inheritance; "
        "os.dup(1); sys.exit(inheritance.explain_open_sockets() or 0)"
    )
    journal, output = socket.socketpair()

    with journal, output:
        result = subprocess.run([sys.executable, "-c", program], stdout=output, check=False)

    assert result.returncode == 0


@pytest.mark.exhaustive
def test_children_do_not_share_the_queues_of_a_process_executor(shop):
    worker = shop.start("""
        from concurrent.futures import ProcessPoolExecutor
        EXECUTOR = ProcessPoolExecutor(1)
        def observe():
            return EXECUTOR.submit(abs, -1).result()
    """)

    assert "ProcessPoolExecutor" in worker.output()
    (result,) = shop.run()
    assert (result["is_forked"], result["value"]) == (False, 1)
    # The executor's process would outlive a worker that the fixture kills.
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0


@pytest.mark.exhaustive
def test_an_executor_from_a_startup_hook_is_each_childs_own(shop):
    worker = shop.start("""
        from concurrent.futures import ProcessPoolExecutor
        executors = []
        @on_process_start
        def create_executor():
            executors.append(ProcessPoolExecutor(1))
        def observe():
            return executors[0].submit(abs, -1).result()
    """)

    assert shop.observe(2) == [1, 1]
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0


@pytest.mark.exhaustive
def test_a_pipe_that_is_only_written_to_or_is_garbage_is_left_alone(shop):
    shop.start("""
        import gc, multiprocessing, subprocess
        LOG = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
        gc.disable()
        garbage = [multiprocessing.Pipe(duplex=False)]
        garbage.append(garbage)
        del garbage
    """)

    assert shop.observe() == [None]


@pytest.mark.skipif(sys.platform != "linux", reason="--preload needs Linux")
def test_a_pipe_on_standard_input_is_not_the_projects():
    program = (
        "import os, sys; from django_pgjobs.worker.preload import inheritance; "
        "os.dup(0); sys.exit(inheritance.explain_open_pipes() or 0)"
    )

    result = subprocess.run([sys.executable, "-c", program], input=b"", check=False)

    assert result.returncode == 0


def test_only_a_thread_that_the_fork_loses_is_named(shop):
    code = """
        import threading
        def start(name):
            threading.Thread(target=threading.Event().wait, name=name, daemon=True).start()
        start("careless")
        start("careful")
        os.register_at_fork(after_in_child=lambda: start("careful"))
        def observe():
            return [thread.name for thread in threading.enumerate() if "care" in thread.name]
    """
    worker = shop.start(code)

    assert shop.observe() == [["careful"]]
    assert "careless" in worker.output()
    assert "careful" not in worker.output()
    assert "multi-threaded" not in worker.output()


#: Starts a thread that Python doesn't know of, as a C library does.
NATIVE_THREADS = """
        import ctypes
        libc = ctypes.CDLL(None)
        def start(name=None):
            thread = ctypes.c_ulong()
            assert libc.pthread_create(ctypes.byref(thread), None, libc.pause, None) == 0
            if name:
                assert libc.pthread_setname_np(thread, name) == 0
"""


@pytest.mark.exhaustive
def test_the_lost_threads_of_a_c_library_are_named_and_preloading_goes_on(shop):
    code = """
        for name in (b"careless-0", b"careless-1", b"careful", None):
            start(name)
        os.register_at_fork(after_in_child=lambda: start(b"careful"))
    """
    worker = shop.start(NATIVE_THREADS + code)

    assert shop.observe() == [None]
    assert worker.output().count("careless") == 1
    assert "unnamed (in a C library)" in worker.output()
    assert "careful" not in worker.output()


@pytest.mark.exhaustive
def test_numpy_gets_no_warning_because_its_threads_survive_a_fork(shop):
    pytest.importorskip("numpy")
    shop.processes.environment["OPENBLAS_NUM_THREADS"] = "2"
    worker = shop.start("""
        import numpy
        MODEL = numpy.ones((500, 500)) @ numpy.ones((500, 500))
        def observe():
            return int((MODEL @ MODEL)[0, 0])
    """)

    assert shop.observe() == [500**3]
    assert "--preload" not in worker.output()


def test_a_restarted_thread_may_have_another_number():
    before = ["Thread-1 (send)", "Thread-2 (send)"]

    assert find_lost_threads(before, ["Thread-13 (send)"]) == ["Thread-2 (send)"]


def test_children_draw_different_random_numbers(shop):
    pytest.importorskip("numpy")
    shop.start("""
        import random, numpy.random
        def observe():
            return [random.random(), numpy.random.random()]
    """)

    first, second = shop.observe(2)

    assert len({*first, *second}) == 4


def test_each_child_reads_an_open_file_from_where_the_import_left_it(shop):
    (shop.folder / "logo").write_text("header,pixels")
    shop.start("""
        LOGO = open(FOLDER / "logo", "rb", buffering=0)
        LOGO.read(7)
        def observe():
            return LOGO.read().decode()
    """)

    assert shop.observe(2) == ["pixels", "pixels"]


def test_the_exit_of_a_child_spares_a_shared_temporary_directory(shop):
    shop.start("""
        import tempfile
        SCRATCH = tempfile.TemporaryDirectory(dir=FOLDER)
        def observe():
            return os.path.exists(SCRATCH.name)
    """)

    assert shop.observe(2) == [True, True]


@pytest.mark.exhaustive
def test_a_child_ends_as_an_interpreter_does(shop):
    worker = shop.start("""
        import atexit, threading
        files = [open(FOLDER / "notes", "a")]
        files[0].write("import ")
        def finish():
            threading.main_thread().join()
            files[0].write("thread ")
        def observe():
            files.append(open(FOLDER / "notes", "a"))
            files[1].write("job ")
            atexit.register(files[0].write, "atexit ")
            threading.Thread(target=finish).start()
    """)

    (result,) = shop.run()
    wait_until(lambda: f"replaced: pid={result['pid']}" in worker.output(), "the child ends")
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    notes = (shop.folder / "notes").read_text().split()
    assert sorted(notes) == ["atexit", "import", "job", "thread"]
