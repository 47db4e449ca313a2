"""The values of ``PGJOBS`` that all tests and their processes start from."""

from __future__ import annotations

from dataclasses import fields


def base_settings():
    # Pool sizes must not depend on the machine that runs the tests.
    return {"FOLLOW_MEMORY_LIMIT": False}


def known_settings():
    """Return the base settings for a search, which may run the package of an older revision.

    Such a revision refuses the settings that it lacks. If it has versioned defaults, it gets the
    newest, which come closest to the rules of the oracles.
    """
    from django_pgjobs.conf import PgJobsSettings

    known = {field.name.upper() for field in fields(PgJobsSettings)}
    settings = {name: value for name, value in base_settings().items() if name in known}
    if "DEFAULTS" in known:
        from django_pgjobs.conf.defaults import NEWEST

        settings["DEFAULTS"] = NEWEST
    return settings
