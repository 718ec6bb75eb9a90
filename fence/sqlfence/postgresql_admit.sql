WITH functions AS (SELECT pg_catalog.to_regprocedure($1::text) IS NOT NULL AS installed),
raised AS (
  INSERT INTO {table} AS f (id, resource, floor)
  SELECT pg_catalog.unnest(pg_catalog.string_to_array($2, ' ')::bytea[]),
    pg_catalog.unnest(pg_catalog.string_to_array($3, ' ')::bytea[]),
    pg_catalog.unnest(pg_catalog.string_to_array($4, ' ')::bigint[])
  FROM functions WHERE NOT installed
  ON CONFLICT (id) DO UPDATE SET floor = GREATEST(f.floor, EXCLUDED.floor)
  RETURNING f.floor
)
SELECT CASE WHEN installed THEN 'installed' ELSE pg_catalog.array_to_string(ARRAY(SELECT floor FROM raised), ' ') END,
  pg_catalog.set_config('distlock.admissions', pg_catalog.concat_ws(' ', pg_catalog.current_setting('distlock.admissions', true), $5::text), true)
FROM functions
