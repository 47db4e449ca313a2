"""What the tests with real processes share.

- ``suites`` lists the long searches, and ``python -m tests.rig`` runs one.
- ``site`` starts and stops the ``processes`` of a project, which may use these ``settings``.
- ``packages`` makes a site run another revision of the package.
- ``runs`` has the folder of a search, which keeps its logs and its ledger.

This code also runs with older revisions of the package, so it imports none of its names.
"""
