<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>io.ordo</groupId>
    <artifactId>ordo-parent</artifactId>
    <version>0.9.0</version>
  </parent>

  <artifactId>ordo-client</artifactId>
  <name>Ordo client</name>
  <description>Producer, worker, consumer and administrative calls for Ordo, without dependencies.</description>

  <!-- Optional, so that other modules of this build see only the shaded jar, as users do. -->
  <dependencies>
    <dependency>
      <groupId>io.ordo</groupId>
      <artifactId>ordo-protocol</artifactId>
      <version>${project.version}</version>
      <optional>true</optional>
    </dependency>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-netty</artifactId>
      <version>${grpc.version}</version>
      <optional>true</optional>
    </dependency>
    <dependency>
      <groupId>com.dynatrace.hash4j</groupId>
      <artifactId>hash4j</artifactId>
      <version>0.32.0</version>
      <optional>true</optional>
    </dependency>
    <dependency>
      <groupId>io.ordo</groupId>
      <artifactId>ordo-junit</artifactId>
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
    <dependency>
      <groupId>org.awaitility</groupId>
      <artifactId>awaitility</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <configuration>
          <!-- Otherwise a second build would shade the shaded jar. -->
          <forceCreation>true</forceCreation>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-shade-plugin</artifactId>
        <executions>
          <execution>
            <phase>package</phase>
            <goals>
              <goal>shade</goal>
            </goals>
            <configuration>
              <dependencyReducedPomLocation>${project.build.directory}/reduced-pom.xml</dependencyReducedPomLocation>
              <artifactSet>
                <!-- Annotations that are not needed at run time. -->
                <excludes>
                  <exclude>com.google.android:annotations</exclude>
                  <exclude>com.google.code.findbugs:jsr305</exclude>
                  <exclude>com.google.errorprone:error_prone_annotations</exclude>
                  <exclude>com.google.j2objc:j2objc-annotations</exclude>
                  <exclude>org.codehaus.mojo:animal-sniffer-annotations</exclude>
                  <exclude>org.jspecify:jspecify</exclude>
                </excludes>
              </artifactSet>
              <filters>
                <filter>
                  <artifact>*:*</artifact>
                  <includes>
                    <include>**/*.class</include>
                    <include>META-INF/services/io.grpc.*</include>
                  </includes>
                  <excludes>
                    <exclude>**/module-info.class</exclude>
                    <exclude>META-INF/versions/**</exclude>
                    <!-- Large packages that a gRPC client never loads. -->
                    <exclude>%regex[io/netty/handler/codec/(compression|rtsp|socksx?|spdy|http/(multipart|websocketx))/.*]</exclude>
                    <exclude>%regex[com/google/common/(cache|eventbus|graph)/.*]</exclude>
                    <exclude>%regex[com/dynatrace/hash4j/(consistent|distinctcount|file|similarity)/.*]</exclude>
                  </excludes>
                </filter>
              </filters>
              <transformers>
                <transformer implementation="org.apache.maven.plugins.shade.resource.ServicesResourceTransformer"/>
                <transformer implementation="org.apache.maven.plugins.shade.resource.ManifestResourceTransformer">
                  <manifestEntries>
                    <Automatic-Module-Name>io.ordo</Automatic-Module-Name>
                  </manifestEntries>
                </transformer>
                <transformer implementation="org.apache.maven.plugins.shade.resource.IncludeResourceTransformer">
                  <resource>META-INF/LICENSE</resource>
                  <file>${project.basedir}/../../../LICENSE</file>
                </transformer>
                <transformer implementation="org.apache.maven.plugins.shade.resource.IncludeResourceTransformer">
                  <resource>META-INF/NOTICE</resource>
                  <file>${project.basedir}/NOTICE</file>
                </transformer>
              </transformers>
              <relocations>
                <relocation>
                  <pattern>io.grpc.</pattern>
                  <shadedPattern>io.ordo.shaded.grpc.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>io.netty.</pattern>
                  <shadedPattern>io.ordo.shaded.netty.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>io.perfmark.</pattern>
                  <shadedPattern>io.ordo.shaded.perfmark.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>com.google.</pattern>
                  <shadedPattern>io.ordo.shaded.google.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>com.dynatrace.hash4j.</pattern>
                  <shadedPattern>io.ordo.shaded.hash4j.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>ordo.rpc.</pattern>
                  <shadedPattern>io.ordo.shaded.rpc.</shadedPattern>
                </relocation>
                <relocation>
                  <pattern>ordo.v1.</pattern>
                  <shadedPattern>io.ordo.shaded.v1.</shadedPattern>
                  <!-- Shading also rewrites string constants, and these are the names of the gRPC services. -->
                  <excludes>
                    <exclude>%regex[ordo/v1/[A-Za-z]+Service]</exclude>
                  </excludes>
                </relocation>
              </relocations>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-source-plugin</artifactId>
      </plugin>
      <plugin>
        <artifactId>maven-javadoc-plugin</artifactId>
      </plugin>
    </plugins>
  </build>
</project>
