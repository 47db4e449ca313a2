"""The demo's HTTP client: fetches pages and submits forms like a browser."""

from __future__ import annotations

import re
from http.cookiejar import CookieJar
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, Request, build_opener


class Browser:
    """Stores cookies and sends the CSRF token. Use one instance per thread.

    Args:
        site: the shop's base URL.
    """

    def __init__(self, site: str) -> None:
        self._site = site
        self._cookies = CookieJar()
        self._opener = build_opener(HTTPCookieProcessor(self._cookies))

    def get(self, path: str) -> str:
        """Return the text of a page."""
        with self._opener.open(self._site + path, timeout=30) as response:
            text: str = response.read().decode()
            return text

    def post(self, path: str, fields: dict[str, str]) -> str:
        """Submit a form and return the final URL after redirects.

        Raises:
            HTTPError: the form was rejected.
        """
        if "csrftoken" not in self._values():
            self.get("/")
        token = self._values()["csrftoken"]
        body = urlencode({**fields, "csrfmiddlewaretoken": token}).encode()
        with self._opener.open(self._site + path, body, timeout=30) as response:
            return str(response.url)

    def read_form(self, path: str) -> dict[str, str]:
        """Open a form, and return its hidden fields."""
        return dict(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', self.get(path)))

    def upload(self, path: str, name: str, text: str) -> str:
        """Submit a form with one file and return the final URL after redirects.

        Raises:
            HTTPError: the form was rejected.
        """
        if "csrftoken" not in self._values():
            self.get("/")
        boundary = "a-line-that-no-file-has"
        body = (
            f"--{boundary}\r\n"
            f'Content-Disposition: form-data; name="{name}"; filename="{name}.csv"\r\n\r\n'
            f"{text}\r\n--{boundary}--\r\n"
        )
        headers = {
            "Content-Type": f"multipart/form-data; boundary={boundary}",
            "X-CSRFToken": self._values()["csrftoken"],
        }
        request = Request(self._site + path, body.encode(), headers)  # noqa: S310 - our own site
        with self._opener.open(request, timeout=30) as response:
            return str(response.url)

    def _values(self) -> dict[str, str]:
        return {cookie.name: cookie.value or "" for cookie in self._cookies}
