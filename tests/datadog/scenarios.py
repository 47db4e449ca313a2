"""The manual's recipe for Datadog, with the real ddtrace: ``make integration NAME=datadog``."""

from __future__ import annotations

import json
import os
import shlex
import signal

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import CompletedJob
from tests.docs.blocks import DOCS, blocks_of
from tests.fixtures.workers import wait_until

from .agent import running_agent

NAMES = ("receipt", "notify", "render", "remind", "refuse", "pay")
VISIT = "from tests.datadog.shop import visit; visit()"


@pytest.fixture
def agent(monkeypatch):
    # No key or address of a real account may reach the tracer.
    for name in [name for name in os.environ if name.startswith(("DD_", "_DD_", "OTEL_"))]:
        monkeypatch.delenv(name)
    with running_agent() as agent:
        yield agent


def read_recipe():
    """Return the manual's variables and the program that it puts before ``python``."""
    blocks = blocks_of(DOCS / "operate" / "monitoring.md")
    lines = [line for block in blocks for line in block.code.splitlines()]
    (words,) = [shlex.split(line)[1:] for line in lines if "ddtrace-run" in line]
    *assignments, program = words[: words.index("python")]
    return dict(one.split("=") for one in assignments), program


def test_jobs_are_part_of_the_request_and_only_failures_are_errors(agent, processes):
    variables, program = read_recipe()
    settings = {
        "TRACING": "parent",
        "JOB_MODULES": ["tests.datadog.shop"],
        "ENCRYPTION_KEYS": [new_key()],
    }
    processes.environment |= agent.environment | variables
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    processes.environment["DD_DBM_PROPAGATION_MODE"] = "full"

    assert processes.start("shell", "--no-imports", "-c", VISIT, under=[program]).wait() == 0
    worker = processes.start("pgjobs_worker", "--maintain", under=[program])
    processes.wait_until_empty()
    wait_until(lambda: all(agent.find(f"process {name}") for name in NAMES), "the spans arrive")
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0

    (request,) = [span for span in agent.spans if span["name"] == "django.request"]
    attempts = {name: agent.find(f"process {name}") for name in NAMES}
    errors = {name: [span.get("error", 0) for span in spans] for name, spans in attempts.items()}
    assert errors == {
        "receipt": [0],
        "notify": [0],
        "render": [0],
        "remind": [0, 0],
        "refuse": [1],
        "pay": [1],
    }
    for name, spans in attempts.items():
        (send,) = agent.find(f"send {name}")
        parents = {(span["trace_id"], span["parent_id"]) for span in spans}
        assert parents == {(request["trace_id"], send["span_id"])}

    # Only the error of the job without encryption is quoted.
    assert "The card has expired." in str(attempts["refuse"])
    assert "DE89-CANARY" not in str(agent.spans)

    # The handler's query has a span, and the shape that test_query_comments.py assumes.
    receipt = CompletedJob.objects.get(job_name="receipt")
    assert receipt.result.startswith("/*dd")
    assert f"*/ /* pgjobs job={receipt.pk} */ SELECT" in receipt.result
    traces = {span["trace_id"] for span in agent.spans if "current_query" in span["resource"]}
    assert traces == {request["trace_id"]}

    assert agent.paths <= {"/info", "/v0.4/traces"}
    assert "does not affect jobs" not in worker.output()
