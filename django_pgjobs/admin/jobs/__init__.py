"""Admin pages for unfinished and finished jobs.

``model_admins`` defines the URLs, ``list_page`` the job list, ``detail_page`` the page of one job
and ``actions`` its buttons. They all get their querysets from ``tables``.
"""
