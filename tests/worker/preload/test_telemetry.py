"""Sentry's real transport, OpenTelemetry's batches and Django's pool, in forked children."""

from __future__ import annotations

import re
import signal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from tests.tiers import sample

pytestmark = pytest.mark.exhaustive

SETTINGS = """
import sentry_sdk
DATABASES["default"]["OPTIONS"] = dict(pool=dict(min_size=1, max_size=20))
PGJOBS["TRACING"] = "link"
sentry_sdk.init(
    dsn="http://key@127.0.0.1:{port}/1",
    release="test",
    http_proxy="",
    auto_enabling_integrations=False,
    _experiments=dict(transport_compression_level=0),
)
"""

JOBS = """
from django.db import connection
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

exporter = ConsoleSpanExporter(
    out=open(FOLDER / "spans", "a"),
    formatter=lambda span: f"{span.context.span_id} {span.name}\\n",
)
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
trace.set_tracer_provider(provider)
with trace.get_tracer("shop").start_as_current_span("import"):
    connection.cursor().execute("SELECT")

def observe():
    with trace.get_tracer("shop").start_as_current_span("charge"):
        connection.cursor().execute("SELECT")
    raise ValueError(f"declined in {os.getpid()}")
"""


class Sentry(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def sentry():
    with ThreadingHTTPServer(("127.0.0.1", 0), Sentry) as server:
        server.bodies = []
        Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("options", sample([[], ["--processes=2"]]), ids=["alone", "supervised"])
def test_each_error_and_span_is_reported_once(shop, sentry, options):
    worker = shop.start(JOBS, *options, settings=SETTINGS.format(port=sentry.server_port))

    shop.run(4)
    worker.send(signal.SIGTERM)
    worker.wait()

    errors = re.findall(rb'"value":\s*"declined in (\d+)"', b"".join(sentry.bodies))
    assert len(errors) == len(set(errors)) == 4
    spans = (shop.folder / "spans").read_text().splitlines()
    names = [span.partition(" ")[2] for span in spans]
    assert len(set(spans)) == len(spans)
    assert (names.count("import"), names.count("charge")) == (1, 4)
    assert sum(name.startswith("process") for name in names) == 4
    assert "--preload" not in worker.output()
