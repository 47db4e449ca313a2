-- unmute_error: let a kind of error be reported as a problem again.
--
-- fingerprint  text  identifies the kind of error
--
-- Returns its `fingerprint`, if it was muted.
-- Locks   the row of muted_errors, until commit.
-- Index   the primary key
DELETE FROM muted_errors
WHERE muted_errors.fingerprint = %(fingerprint)s::text
RETURNING muted_errors.fingerprint
