<?xml version="1.0" encoding="UTF-8"?>
<!-- Builds the program together with the client, so that nothing has to be installed in ~/.m2. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.github.distlock</groupId>
    <artifactId>distlock-parent</artifactId>
    <version>${revision}</version>
    <relativePath>../../../../../../client/java</relativePath>
  </parent>
  <artifactId>compare</artifactId>
  <packaging>pom</packaging>

  <modules>
    <module>../../../../../../client/java/core</module>
    <module>pairs</module>
  </modules>
</project>
