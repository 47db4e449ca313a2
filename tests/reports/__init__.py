"""The invariant that what workers report of an attempt is what the database has stored.

A suite installs this app, names a folder in ``observer.FOLDER``, calls ``keep_ends`` before its
first job, and ``find_misreports`` while its workers still run.
"""
