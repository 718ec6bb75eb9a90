CREATE TABLE IF NOT EXISTS tenants (name text PRIMARY KEY);
INSERT INTO tenants VALUES ('ada'), ('bob'), ('cyd'), ('dee'), ('eve'), ('flo') ON CONFLICT DO NOTHING;

CREATE TABLE IF NOT EXISTS outbox (id bigserial PRIMARY KEY, tenant text NOT NULL REFERENCES tenants, body text NOT NULL);
CREATE INDEX IF NOT EXISTS outbox_by_tenant ON outbox (tenant, id);

-- Anyone may add a message. Only the holder of the lock outbox/items/TENANT may remove it.
SELECT distlock.distlock_protect_rows('outbox', 'outbox/items/', 'tenant', exempt_insert => true);
