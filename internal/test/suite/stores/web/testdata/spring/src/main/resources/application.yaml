distlock:
  endpoints: ${DISTLOCK_URL}

server:
  address: 127.0.0.1
  port: ${PORT}
  tomcat.threads.max: 16

spring:
  datasource:
    url: ${JDBC_URL}
    hikari.maximum-pool-size: 10
    hikari.connection-timeout: 5000
