-- edits/lock_edit: wait until no other form of the admin is saving a row, which may not exist yet.
--
-- row  text  the table and the primary key
--
-- Returns nothing useful.
-- Locks   an advisory lock of the class 1785029748 ('jedt' in ASCII), until commit. It waits, before any other lock.
SELECT pg_advisory_xact_lock(1785029748, hashtext(%(row)s::text))
