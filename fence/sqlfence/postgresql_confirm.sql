SELECT COALESCE($1::text = ANY (pg_catalog.string_to_array(pg_catalog.current_setting('distlock.admissions', true), ' ')), false)::integer
