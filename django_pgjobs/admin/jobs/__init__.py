"""Admin of jobs, over both tables.

``model_admins`` has the addresses, ``list_page`` the list, ``detail_page`` the page of one job and
``acts`` its buttons. All of them take their rows from ``tables``.
"""
