"""The URLs of pages, and the rows and links of lists."""

from __future__ import annotations

import re
from html import unescape

from tests.admin.conftest import url

#: A standard Django list, also with keyset pagination.
ATTEMPTS = url("jobattempt")
JOBS = url("activejob")


def path(page, job="tests.noop"):
    return f"{url('activejob', page)}?job={job}"


def ids(response):
    """Return the ids of the jobs in a list."""
    if "cl" in response.context:
        return [row.job_id for row in response.context["cl"].result_list]
    return [job.pk for job, *_ in response.context["rows"]]


def follow(client, response):
    """Return the next page of a list."""
    return client.get(JOBS + response.context["next"])


def next_of(response):
    """Return the URL of the next page, or None."""
    link = re.search(r'href="([^"]+)" rel="next"', response.text)
    return link and response.wsgi_request.path + unescape(link[1])


def page_of(tenant):
    return f"{url('tenantconfig', 'tenant')}?tenant={tenant}"
