"""The SQL statements, and one function for each. ``keys.sql`` has those of ``keys.py``.

Decisions belong in the layers above. ``schema`` has the tables, and ``models`` reads them
through the ORM.
"""
