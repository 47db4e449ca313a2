"""Generated workflows: an interrupted run must do what an uninterrupted one does in memory.

programs.py draws them, script.py defines what they can call, memory.py gives the expected result,
and product.py runs them as jobs, with faults. changes.py adds deploys that change a step.
This code also runs against older revisions.
"""
