"""Management commands, and what they share: parsing options, printing, and running a process.

A command only translates. The work is in ``administration``, ``observability`` or ``worker``.
"""
