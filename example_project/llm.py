"""A local mock of an LLM provider. It streams a fixed text, and refuses every other request."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from threading import Thread
from time import sleep
from typing import Any, Final

from tools.machine import LOOPBACK

TEXT: Final = (
    "Dear customers,\n\nOur shelves are full again, and every order placed this week ships for "
    "free. Come and see what is new: we have picked each piece ourselves, and we can't wait to "
    "hear what you think of it.\n\nSee you soon <3"
)


@contextmanager
def mock_llm(before_word: Callable[[str], object] = lambda word: sleep(0.15)) -> Iterator[str]:
    """Run the mock, and yield its URL."""
    requests = count()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            if next(requests) % 2 == 0:
                self.send_response(HTTPStatus.TOO_MANY_REQUESTS)
                self.send_header("Retry-After", "2")
                self.end_headers()
                return
            self.send_response(HTTPStatus.OK)
            self.end_headers()
            with suppress(ConnectionError):
                for word in TEXT.split(" "):
                    before_word(word)
                    self.wfile.write(f"{word} ".encode())

        def log_message(self, format: str, *args: Any) -> None:
            pass

    with ThreadingHTTPServer((LOOPBACK, 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{LOOPBACK}:{server.server_port}/"
        finally:
            server.shutdown()
