WITH functions AS (SELECT pg_catalog.to_regprocedure($1::text) IS NOT NULL AS installed),
raised AS (
  INSERT INTO {table} AS f (id, resource, floor)
  SELECT id, resource, floor
  FROM unnest(pg_catalog.string_to_array($2, ' ')::bytea[], pg_catalog.string_to_array($3, ' ')::bytea[], pg_catalog.string_to_array($4, ' ')::bigint[]) AS pass (id, resource, floor)
  WHERE NOT (SELECT installed FROM functions)
  ORDER BY id
  ON CONFLICT (id) DO UPDATE SET floor = GREATEST(f.floor, EXCLUDED.floor)
  RETURNING f.id, f.floor
)
SELECT CASE WHEN (SELECT installed FROM functions) THEN 'installed' ELSE pg_catalog.string_agg(floor::text, ' ' ORDER BY id) END,
  pg_catalog.set_config('distlock.admissions', pg_catalog.concat_ws(' ', pg_catalog.current_setting('distlock.admissions', true), $5::text), true)
FROM raised
