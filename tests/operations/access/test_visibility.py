"""Operations that would be incomplete if row-level security hid rows."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.exceptions import OperationError
from django_pgjobs.operations.actions import erasure
from django_pgjobs.operations.privacy import reencryption

JANE = erasure.Person(tag="jane")


@pytest.mark.django_db
@pytest.mark.parametrize(
    "act",
    [
        reencryption.reencrypt,
        lambda: erasure.erase(None, JANE),
        lambda: erasure.preview(JANE),
        lambda: erasure.find_matches([JANE]),
    ],
    ids=["encrypt", "erase", "count", "list"],
)
def test_an_operation_is_rejected_if_rows_may_be_hidden(act):
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE jobs_completed ENABLE ROW LEVEL SECURITY")
        # The role can read every table, but no policy shows it any rows.
        cursor.execute("SET LOCAL ROLE pg_read_all_data")

    with pytest.raises(OperationError, match=r"jobs_completed.*pgjobs_roles"):
        act()
