"""The SQL statements, and one function for each. ``mail.sql`` has those of ``mail.py``.

Decisions belong in the layers above. ``schema`` has the tables, and ``models`` reads them
through the ORM.
"""
