-- list_marker_slots: list the slots in which share_keys may have left a marker that this transaction can't see.
--
-- Returns each `slot`; none at READ COMMITTED.
-- Locks   nothing.
SELECT slot
FROM @marker_slots()
WHERE @keeps_snapshot()
