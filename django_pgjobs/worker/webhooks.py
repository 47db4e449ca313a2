"""What a webhook's failure counts against: the site, the breaker of its URL, or its host's."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any, Final

from ..schema.faults import OWN_FAULTS
from ..schema.gate_names import host_breaker_of, url_breaker_of
from ..states import EVENT_JOBS, FAILURES, FOR_CUSTOMER, URL_DIGEST
from ..store.finish import Ending
from ..store.job_rows import ClaimedJob, UrlBreaker

#: When this many URLs of a host have failed with no success in between, the host may be down.
_FAILING_URLS: Final = 5

#: The most hosts whose failing URLs a worker remembers.
_HOSTS_AT_MOST: Final = 1_000


def find_url_breaker(job: ClaimedJob) -> UrlBreaker | None:
    """Return the breaker of a webhook's URL, if it was published with one."""
    digest = _meta_of_event(job).get(URL_DIGEST)
    return UrlBreaker(url_breaker_of(job.breaker, digest)) if digest and job.breaker else None


def with_blame(job: ClaimedJob, ending: Ending) -> Ending:
    """Return ``ending`` with the keyed breaker that may excuse it, and whether it is reported."""
    breaker = job.breaker
    if ending.fault in OWN_FAULTS:
        breaker = None
    elif job.url_breaker and not job.url_breaker.is_host_open:
        breaker = job.url_breaker.name
    return replace(ending, breaker=breaker, is_own_error=_new_mark(job, ending))


def _new_mark(job: ClaimedJob, ending: Ending) -> bool | None:
    """Return whether a customer's webhook failed because of the site, or None for no change."""
    meta = _meta_of_event(job)
    if ending.outcome not in FAILURES or FOR_CUSTOMER not in meta.get("data", {}):
        return None
    # An error that no target has returned, such as a middleware's, is the site's too.
    is_own = ending.fault is None or ending.fault in OWN_FAULTS
    return None if is_own == ("own_error" in meta) else is_own


def _meta_of_event(job: ClaimedJob) -> dict[str, Any]:
    meta = json.loads(job.meta) if job.meta and job.job_name in EVENT_JOBS else None
    is_valid = isinstance(meta, dict) and isinstance(meta.get("data"), dict)
    return meta if meta and is_valid else {}


class FailingUrls:
    """Tells a host that is down from broken URLs on it, by how many fail. Not thread-safe."""

    def __init__(self) -> None:
        self._by_host: dict[str, set[str]] = {}
        # A chunk's successes are recorded before its failures, whatever their real order.
        self._working: set[str] = set()

    def forget_successes(self) -> None:
        """Stop assuming that the hosts which have just accepted an event are up."""
        self._working.clear()

    def counts_for_host(self, url: UrlBreaker, *, has_failed: bool) -> bool:
        """Note a request's outcome, and return whether it says something about the host."""
        host = host_breaker_of(url.name)
        if not has_failed:
            self._working.add(host)
            self._by_host.pop(host, None)
            return True
        if url.is_open or host in self._working:
            return False
        failing = self._by_host.setdefault(host, set())
        if len(failing) < _FAILING_URLS:
            failing.add(url.name)
        if len(self._by_host) > _HOSTS_AT_MOST:
            del self._by_host[next(iter(self._by_host))]
        return url.is_host_open or len(failing) >= _FAILING_URLS
