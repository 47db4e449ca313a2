"""Note the signals, log lines and Sentry events of a process, as a project would receive them."""

from __future__ import annotations

import fcntl
import json
import logging
import os
from pathlib import Path
from types import SimpleNamespace

from django_pgjobs import signals

#: The environment variable with the folder for the notes.
FOLDER = "PGJOBS_TEST_REPORTS"

SIGNALS = {getattr(signals, name): name for name in ("job_started", "job_finished", "job_failed")}


def start(**sentry_options):
    """Observe the log and the Sentry events of this process."""
    import sentry_sdk

    class Transport(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                _note("sentry", job=event["contexts"]["job"]["id"])

    sentry_sdk.init(
        "http://key@localhost/1",
        transport=Transport,
        default_integrations=False,
        release="tests",
        **sentry_options,
    )
    logger = logging.getLogger("django_pgjobs.worker")
    logger.setLevel(logging.INFO)
    # With a handler here, the worker would no longer log to stderr.
    logger.addFilter(_note_record)


def connect(sender=None, *, is_async=False):
    """Observe the signals of a job definition, or of all."""
    for signal in SIGNALS:
        signal.connect(_anote_signal if is_async else _note_signal, sender=sender)


def read_notes(folder):
    """Return the notes of all processes, except one that is being written."""
    (folder / "reports").touch()
    lines = (folder / "reports").read_text(encoding="utf-8").split("\n")[:-1]
    # A kill can cut a write short at the end of a page, and the next note then follows it.
    return [SimpleNamespace(**json.loads(line[line.rindex("{") :])) for line in lines]


def live_workers(folder):
    """Return the IDs of the workers whose processes have not exited."""
    found = set()
    for path in folder.glob("*.alive"):
        with path.open() as file:
            try:
                fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError):
                found.add(path.stem)
    return found


def note_cancellation(context):
    """Note that a handler has seen ``is_cancelled``, so that its worker knows of it too."""
    _note_attempt("knew", context)


def _note_signal(signal, context, outcome=None, will_retry=None, **named):
    _note_attempt(SIGNALS[signal], context, outcome=outcome, will_retry=will_retry)


async def _anote_signal(**named):
    _note_signal(**named)


def _note_attempt(kind, context, **fields):
    _note(kind, job=context.id, worker=context.worker_id, claim=context.claims, **fields)


def _note_record(record):
    if hasattr(record, "outcome"):
        fields = {"outcome": record.outcome, "is_dead": record.levelno >= logging.ERROR}
        _note("log", job=record.job_id, worker=record.worker_id, **fields)
    elif str(record.msg).startswith("worker started"):
        # The lock lasts as long as the process, and no child inherits it.
        fcntl.lockf(_open(f"{record.args[0]}.alive"), fcntl.LOCK_EX)
    return True


def _note(kind, **fields):
    line = json.dumps({"kind": kind, "pid": os.getpid(), **fields})
    descriptor = _open("reports")
    try:
        os.write(descriptor, f"{line}\n".encode())
    finally:
        os.close(descriptor)


def _open(name):
    return os.open(Path(os.environ[FOLDER], name), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
