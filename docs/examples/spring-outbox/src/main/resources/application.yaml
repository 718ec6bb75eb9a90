distlock:
  endpoints: http://localhost:50080 # list every member of a cluster, separated by commas

spring:
  datasource:
    url: ${JDBC_URL}
    hikari:
      data-source-properties:
        socketTimeout: 20 # seconds; only this ends a call on a connection that a failover has left silent
  jdbc:
    template:
      query-timeout: 10s # a query that hangs would keep its tenant from moving
