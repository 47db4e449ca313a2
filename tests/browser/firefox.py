"""A headless Firefox, over its Marionette protocol. Playwright can't drive Debian's build."""

from __future__ import annotations

import json
import socket
import subprocess
from contextlib import contextmanager
from itertools import takewhile

from tests.fixtures.workers import wait_until
from tests.programs import require_program


class FirefoxPage:
    """The few methods of Playwright's ``Page`` that the tests in both browsers use."""

    def __init__(self, stream, site):
        self._stream = stream
        self._site = site
        self._receive()
        self._send("NewSession")

    def goto(self, path):
        self._send("Navigate", url=self._site + path)

    def go_back(self):
        self._send("Back")

    def reload(self):
        self._send("Refresh")

    def evaluate(self, expression):
        return self._send("ExecuteScript", script=f"return {expression}")["value"]

    def click(self, selector):
        (element,) = self._send("FindElement", using="css selector", value=selector)[
            "value"
        ].values()
        self._send("ElementClick", id=element)

    def add_cookie(self, name, value):
        self._send("AddCookie", cookie={"name": name, "value": value})

    def _send(self, command, **parameters):
        message = json.dumps([0, 1, f"WebDriver:{command}", parameters]).encode()
        self._stream.write(b"%d:%s" % (len(message), message))
        self._stream.flush()
        _kind, _id, error, result = self._receive()
        assert error is None, error
        return result

    def _receive(self):
        length = b"".join(takewhile(bytes.isdigit, iter(lambda: self._stream.read(1), b"")))
        return json.loads(self._stream.read(int(length)))


@contextmanager
def firefox_page(profile, site):
    """Start Firefox with its profile in an empty folder, and yield its page."""
    program = require_program("firefox-esr", "firefox")
    (profile / "user.js").write_text('user_pref("marionette.port", 0);')
    port = profile / "MarionetteActivePort"
    command = [program, "--headless", "--marionette", "--no-remote", "--profile", profile]
    with subprocess.Popen(
        command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as process:
        try:
            wait_until(lambda: port.exists() and port.read_text(), "Firefox listens")
            address = "127.0.0.1", int(port.read_text())
            with (
                socket.create_connection(address, 120) as channel,
                channel.makefile("rwb") as stream,
            ):
                yield FirefoxPage(stream, site)
        finally:
            process.terminate()
