"""Management commands, and what they share: parsing options, printing, and running a process.

A command only handles input and output. The work is done in ``operations``,
``monitoring`` or ``worker``.
"""
