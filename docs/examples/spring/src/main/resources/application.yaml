distlock:
  endpoints: http://localhost:50080 # list every member of a cluster, separated by commas

spring:
  datasource:
    url: ${JDBC_URL}
    hikari:
      # Without this, an instance that freezes inside a guarded transaction blocks the next run.
      connection-init-sql: SET idle_in_transaction_session_timeout = '10s'
      data-source-properties:
        socketTimeout: 20 # seconds; only this ends a call on a connection that a failover has left silent
  lifecycle:
    timeout-per-shutdown-phase: 1m # how long a running task may continue after SIGTERM
