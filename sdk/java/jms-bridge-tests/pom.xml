<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>io.ordo</groupId>
    <artifactId>ordo-parent</artifactId>
    <version>0.9.0</version>
  </parent>

  <artifactId>ordo-jms-bridge-tests</artifactId>
  <name>Tests of the JMS bridge with real brokers</name>

  <properties>
    <artemis.version>2.58.0</artemis.version>
    <!-- Version 5 of each is the last for javax.jms. -->
    <classic.version>5.19.8</classic.version>
    <openmq.version>5.1.4</openmq.version>
    <maven.install.skip>true</maven.install.skip>
    <maven.deploy.skip>true</maven.deploy.skip>
  </properties>

  <!-- The tests themselves use javax.jms for both brokers. Provider.java selects the jars of each broker and bridge. -->
  <dependencies>
    <dependency>
      <groupId>io.ordo</groupId>
      <artifactId>ordo-jms-bridge</artifactId>
      <version>${project.version}</version>
      <scope>test</scope>
      <exclusions>
        <exclusion>
          <groupId>*</groupId>
          <artifactId>*</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
    <dependency>
      <!-- Version 2 has the package javax.jms. -->
      <groupId>jakarta.jms</groupId>
      <artifactId>jakarta.jms-api</artifactId>
      <version>2.0.3</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.artemis</groupId>
      <artifactId>artemis-server</artifactId>
      <version>${artemis.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.artemis</groupId>
      <artifactId>artemis-jms-client</artifactId>
      <version>${artemis.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.activemq</groupId>
      <artifactId>activemq-kahadb-store</artifactId>
      <version>${classic.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.activemq</groupId>
      <artifactId>activemq-jaas</artifactId>
      <version>${classic.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>2.23.1</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>2.0.20</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.assertj</groupId>
      <artifactId>assertj-core</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <configuration>
          <skipIfEmpty>true</skipIfEmpty>
        </configuration>
      </plugin>
      <plugin>
        <!-- Not a dependency, because its classes have the same names as those of artemis-jms-client. -->
        <artifactId>maven-dependency-plugin</artifactId>
        <executions>
          <execution>
            <phase>pre-integration-test</phase>
            <goals>
              <goal>copy</goal>
            </goals>
            <configuration>
              <artifactItems>
                <artifactItem>
                  <groupId>org.apache.artemis</groupId>
                  <artifactId>artemis-jakarta-client</artifactId>
                  <version>${artemis.version}</version>
                </artifactItem>
              </artifactItems>
            </configuration>
          </execution>
          <execution>
            <id>openmq</id>
            <phase>pre-integration-test</phase>
            <goals>
              <goal>unpack</goal>
            </goals>
            <configuration>
              <artifactItems>
                <artifactItem>
                  <groupId>org.glassfish.mq</groupId>
                  <artifactId>mq-distribution</artifactId>
                  <version>${openmq.version}</version>
                  <type>zip</type>
                  <includes>mq/lib/*.jar,mq/lib/props/**</includes>
                </artifactItem>
              </artifactItems>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-failsafe-plugin</artifactId>
        <configuration>
          <!-- Artemis's Netty loads a native library and uses sun.misc.Unsafe. -->
          <argLine>
            ${test.jvmArgs} "-Djava.io.tmpdir=${java.io.tmpdir}"
            --enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow
          </argLine>
          <systemPropertyVariables>
            <artemis.jakarta.jar>${project.build.directory}/dependency/artemis-jakarta-client-${artemis.version}.jar</artemis.jakarta.jar>
            <openmq.lib>${project.build.directory}/dependency/mq/lib</openmq.lib>
            <!-- Without these, Classic's client looks up the host and binds a port on all addresses to build its ids. -->
            <activemq.idgenerator.hostname>tests</activemq.idgenerator.hostname>
            <activemq.idgenerator.localport>1</activemq.idgenerator.localport>
          </systemPropertyVariables>
        </configuration>
        <executions>
          <execution>
            <goals>
              <goal>integration-test</goal>
              <goal>verify</goal>
            </goals>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
