"""Settings of a project that uses Sentry. Every item that the SDK sends goes to a file."""

from __future__ import annotations

import json
import logging
import os

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

from tests.acceptance.settings import *  # noqa: F403
from tests.acceptance.settings import PGJOBS

PGJOBS |= {"JOB_MODULES": ["tests.sentry.jobs"], "ENCRYPTION_KEYS": ["A" * 43 + "="]}


class FileTransport(Transport):
    def capture_envelope(self, envelope):
        with open(os.environ["PGJOBS_TEST_SENTRY"], "ab", buffering=0) as file:
            for item in envelope.items:
                line = json.dumps([item.type, json.loads(item.get_bytes())])
                file.write(f"{line}\n".encode())


def add_hint(event, hint):
    event.setdefault("extra", {})["hint"] = repr(hint)
    return event


sentry_sdk.init(
    dsn="http://key@sentry.invalid/1",
    transport=FileTransport,
    release="test",
    traces_sample_rate=1.0,
    before_send=add_hint,
    attach_stacktrace=True,
    auto_enabling_integrations=False,
    integrations=[LoggingIntegration(event_level=logging.ERROR)],
    **json.loads(os.environ.get("PGJOBS_TEST_SENTRY_OPTIONS", "{}")),
)
sentry_sdk.set_tag("region", "eu")
