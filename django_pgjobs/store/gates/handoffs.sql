-- gates/end_handoff: make a handoff's commit durable again, which its unblocking has turned off.
--
-- Returns nothing useful.
SELECT @commits_durably() AS is_durable
