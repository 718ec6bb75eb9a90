distlock:
  endpoints: http://localhost:50080 # list every member of a cluster, separated by commas
  ttl: 10s # how long the lock outlives a crashed instance

spring:
  datasource:
    url: ${JDBC_URL}
    hikari:
      # Without this, an instance that freezes inside a guarded transaction blocks the next run.
      connection-init-sql: SET idle_in_transaction_session_timeout = '10s'
  lifecycle:
    timeout-per-shutdown-phase: 1m # how long a running task may continue after SIGTERM
