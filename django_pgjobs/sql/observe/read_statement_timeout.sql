-- read_statement_timeout: read this session's statement_timeout.
--
-- Returns one row with `milliseconds`, which is 0 if there is no timeout.
SELECT pg_settings.setting::bigint AS milliseconds
FROM pg_settings
WHERE pg_settings.name = 'statement_timeout'
