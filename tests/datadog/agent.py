"""A stand-in for the Datadog Agent, on loopback."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgpack


class Agent(ThreadingHTTPServer):
    """Keeps the spans and the paths that it receives."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.spans = []
        self.paths = set()

    @property
    def environment(self):
        """The variables with which ddtrace sends its traces here, and nothing anywhere else."""
        return {
            "DD_TRACE_AGENT_URL": f"http://127.0.0.1:{self.server_port}",
            "DD_DOGSTATSD_URL": f"udp://127.0.0.1:{self.server_port}",
            # The version without a table of strings.
            "DD_TRACE_API_VERSION": "v0.4",
            "DD_AGENTLESS_ENABLED": "false",
            "DD_CRASHTRACKING_ENABLED": "false",
            "DD_INSTRUMENTATION_TELEMETRY_ENABLED": "false",
            "DD_REMOTE_CONFIGURATION_ENABLED": "false",
            "DD_RUNTIME_METRICS_ENABLED": "false",
            "DD_SYMBOL_DATABASE_UPLOAD_ENABLED": "false",
            "DD_TRACE_GIT_METADATA_ENABLED": "false",
            "DD_TRACE_STATS_COMPUTATION_ENABLED": "false",
        }

    def find(self, resource):
        return [span for span in self.spans if span["resource"] == resource]


class _Handler(BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.paths.add(self.path)
        if self.path.endswith("/traces"):
            self.server.spans.extend(span for trace in msgpack.unpackb(body) for span in trace)
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    do_GET = do_POST = do_PUT = answer

    def log_message(self, *args):
        pass


@contextmanager
def running_agent():
    with Agent() as agent:
        thread = threading.Thread(target=agent.serve_forever)
        thread.start()
        try:
            yield agent
        finally:
            agent.shutdown()
            thread.join()
