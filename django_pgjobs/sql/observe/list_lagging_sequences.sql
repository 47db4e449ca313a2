-- list_lagging_sequences: find the sequences that would produce values that rows already use.
--
-- Returns `name` of each.
SELECT lagging.name
FROM pgjobs_lagging_sequences() AS lagging
