"""A backend that opens and closes connections with functions from its settings."""

from __future__ import annotations

from django.db.backends.postgresql import base


class DatabaseWrapper(base.DatabaseWrapper):
    def get_new_connection(self, conn_params):
        return self.settings_dict["OPEN"](super().get_new_connection, conn_params)

    def _close(self):
        self.settings_dict["CLOSE"](self.connection)
