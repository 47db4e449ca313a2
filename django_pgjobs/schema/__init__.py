"""The current tables and functions, with comments, and the lists of columns and names they share.

The migrations create the schema. A test compares them with the ``.sql`` files here, which
``store/ddl.py`` reads for the doctor, the grants and the cached plans.
"""
