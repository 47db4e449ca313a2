"""What the long searches share. ``suites`` lists them, and ``python -m tests.rig`` runs one."""
