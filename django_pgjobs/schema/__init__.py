"""The current tables and functions, with comments, and the lists of columns and names they share.

The migrations create the schema. A test compares them with the ``.sql`` files here.
"""
