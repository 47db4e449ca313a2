"""Run the mocked tests of Anymail's backends, with every message going through the queue.

The tests aren't in Anymail's source distribution, so this clones a release, and uses its code too.
They call a backend and then look at the message, so the worker's status and error are passed back.
"""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import unittest
from unittest.mock import patch

import django
import environ
from django.conf import settings
from django.core.management import call_command
from django.db import transaction
from django.test import SimpleTestCase
from django.test.runner import filter_tests_by_tags
from django.test.utils import iter_test_cases, setup_test_environment

from tools.postgres_binaries import home

RELEASE = "v15.1"
REPOSITORY = os.environ.get("ANYMAIL_REPOSITORY", "https://github.com/anymail/django-anymail")

#: The tests that may fail, by the end of their names.
DIFFERENCES = {
    "test_explains_reply_to_must_be_list": "On Django 6, the caller gets Python's TypeError.",
    "test_explains_reply_to_must_be_list_lazy": "On Django 6, the caller gets Python's TypeError.",
    "TestPreSendSignal.test_pre_send": "A receiver gets a copy of the message.",
    "TestPostSendSignal.test_post_send": "A receiver gets a copy of the message.",
    "TestPostSendSignal.test_rejected_recipients": (
        "The test's response is an object on the message. It can't be stored, so it isn't used."
    ),
    "AmazonSESBackendStandardEmailTests.test_non_ascii_headers": (
        "Django can't encode a domain that is valid only in IDNA 2008. The caller gets its error."
    ),
}


def route_through_queue() -> None:
    """Make each of Anymail's backends enqueue its messages, and then run their jobs."""
    from anymail.backends.base import AnymailBaseBackend
    from anymail.exceptions import AnymailError

    from django_pgjobs.mail import EmailBackend, backend, delivery
    from django_pgjobs.testing import run_jobs

    send_directly = AnymailBaseBackend.send_messages

    def send_one(real, message):
        def deliver(messages):
            try:
                counts.append(send_directly(real, messages))
                return counts[0]
            except Exception as error:
                errors.append(error)
                raise
            finally:
                message.anymail_status = messages[0].anymail_status

        deliver.__module__ = send_directly.__module__
        errors, counts = [], []
        with (
            transaction.atomic(),
            patch.object(backend, "create_backend", return_value=real),
            patch.object(delivery, "create_backend", return_value=real),
            patch.object(real, "send_messages", deliver),
            patch.object(real, "fail_silently", real.fail_silently),
            # The test owns this backend's session.
            patch.object(real, "close"),
        ):
            EmailBackend().send_messages([message])
            run_jobs(raise_errors=False)
            transaction.set_rollback(True)
        if errors and not (real.fail_silently and isinstance(errors[0], AnymailError)):
            raise errors[0]
        return sum(counts)

    def send_messages(self, messages):
        if not messages:
            return 0
        is_new = self.open()
        try:
            return sum(send_one(self, one) for one in messages)
        finally:
            if is_new:
                self.close()

    AnymailBaseBackend.send_messages = send_messages
    SimpleTestCase._add_databases_failures = classmethod(lambda cls: None)
    SimpleTestCase._remove_databases_failures = classmethod(lambda cls: None)


def main() -> int:
    """Return 1 if a test fails that isn't a known difference."""
    source = home() / f"anymail-{RELEASE}"
    if not source.exists():
        clone = ["git", "clone", "--quiet", "--depth=1", "--branch", RELEASE, REPOSITORY, source]
        subprocess.run(clone, check=True)
    # Its package of tests has the same name as ours.
    for name in [one for one in sys.modules if one.partition(".")[0] == "tests"]:
        del sys.modules[name]
    sys.path.insert(0, str(source))
    settings.configure(
        DATABASES={"default": environ.Env().db_url()},
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django_pgjobs"],
        SECRET_KEY="for-tests-only",
        TIME_ZONE="UTC",
        PGJOBS={"SECRETS": "allow"},
    )
    django.setup()
    setup_test_environment()
    call_command("migrate", verbosity=0)
    route_through_queue()
    patterns = ("test_*_backend.py", "test_base_backends.py", "test_send_signals.py")
    files = sorted(one for pattern in patterns for one in source.glob(f"tests/{pattern}"))
    suite = unittest.defaultTestLoader.loadTestsFromNames(f"tests.{one.stem}" for one in files)
    # The live tests would call servers on the internet.
    mocked = unittest.TestSuite(filter_tests_by_tags(iter_test_cases(suite), None, {"live"}))
    logging.disable()
    mocked.run(result := unittest.TestResult())
    failed, unexplained = result.errors + result.failures, 0
    for test, details in failed:
        name = getattr(test, "test_case", test).id()
        reason = next((why for end, why in DIFFERENCES.items() if name.endswith(end)), None)
        print(f"{name}: {reason or 'FAILED ' + details[-700:]}")
        unexplained += reason is None
    print(f"{result.testsRun} tests, {len(failed)} differences, {unexplained} unexplained")
    return int(unexplained > 0)


if __name__ == "__main__":
    sys.exit(main())
