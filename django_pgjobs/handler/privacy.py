"""Which jobs are *private*: their arguments, and any text that may quote them, stay on the site.

Sentry and tracers get only the class and the stack of a private job's error.
"""

from __future__ import annotations

from functools import lru_cache

from ..definitions.registry import registry
from .context import JobContext
from .steps.values import job_may_have_secrets


def has_redacted_arguments(job_name: str) -> bool:
    """Return whether a job gets an argument that ``redact`` lists, such as a mail's content."""
    return job_name in _jobs_with_redacted(registry.version)


def is_private_job(job_name: str) -> bool:
    """Return whether a job's code encrypts or redacts arguments."""
    return has_redacted_arguments(job_name) or job_may_have_secrets(job_name)


def is_private_attempt(context: JobContext) -> bool:
    """Like ``is_private_job``, but also if the job's row has a secret or was encrypted earlier."""
    return bool(context._encrypted_payload) or is_private_job(context.name)  # noqa: SLF001


@lru_cache(maxsize=1)
def _jobs_with_redacted(_registry_version: int) -> frozenset[str]:
    """Return the names of the jobs that redact an argument, or inherit one as a failure hook."""
    names: set[str] = set()
    for definition in registry.peek_definitions():
        if definition.redact:
            names.update(definition.names)
        inherited = set(definition.redact)
        hook = definition.on_failure
        while hook is not None:
            if hook.parameters is not None:
                inherited.intersection_update(hook.parameters)
            if inherited:
                names.update(hook.names)
            hook = hook.on_failure
    return frozenset(names)
