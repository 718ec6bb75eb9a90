SELECT COALESCE(pg_catalog.current_setting('distlock.admissions', true), '')
