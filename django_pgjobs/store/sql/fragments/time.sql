-- microseconds(instant): the microseconds since 1970. A float is exact enough for that until 2106, and is
-- faster than the numeric that extract returns.
(date_part('epoch', @instant) * 1000000)::bigint
