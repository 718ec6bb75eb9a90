-- SNIPPET bypass
UPDATE payments SET amount = 0 WHERE amount IS NULL;
