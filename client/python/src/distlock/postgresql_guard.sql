SELECT {schema}.distlock_guard(NULL::{table}, $1::text, $2::text, $3::text, $4::text)
