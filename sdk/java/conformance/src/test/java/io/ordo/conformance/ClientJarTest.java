package io.ordo.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.OrdoClient;
import java.io.File;
import java.io.IOException;
import java.lang.reflect.Executable;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Stream;
import javax.xml.parsers.DocumentBuilderFactory;
import javax.xml.xpath.XPathFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** Checks the client's jar as another project gets it. */
class ClientJarTest {
  private static JarFile jar;
  private static List<String> files;

  @BeforeAll
  static void open() throws Exception {
    File file =
        new File(OrdoClient.class.getProtectionDomain().getCodeSource().getLocation().toURI());
    assertThat(file)
        .as("the client's jar, which `mvn verify` builds and `mvn test` does not")
        .isFile();
    jar = new JarFile(file);
    files = jar.stream().filter(entry -> !entry.isDirectory()).map(JarEntry::getName).toList();
  }

  @AfterAll
  static void close() throws IOException {
    if (jar != null) {
      jar.close();
    }
  }

  @Test
  void nothingCanCollideWithAnotherLibrary() {
    assertThat(
            files.stream()
                .filter(name ->
                    !name.startsWith("io/ordo/") && !name.startsWith("META-INF/services/io.ordo.")))
        .containsExactlyInAnyOrder("META-INF/MANIFEST.MF", "META-INF/LICENSE", "META-INF/NOTICE");
  }

  @Test
  void everyServiceNamesAClassOfTheJar() throws IOException {
    List<String> providers = new ArrayList<>();
    for (String name : files) {
      if (name.startsWith("META-INF/services/")) {
        read(name)
            .lines()
            .filter(line -> !line.isBlank() && !line.startsWith("#"))
            .forEach(line -> providers.add(line.replace('.', '/') + ".class"));
      }
    }
    assertThat(providers).isNotEmpty().allMatch(files::contains);
  }

  /** The generated code has its descriptors in string constants, which shading could rewrite. */
  @Test
  void everyMessageStillHasItsDescriptor() throws ReflectiveOperationException {
    Class<?> message = Class.forName("io.ordo.shaded.google.protobuf.Message");
    List<String> descriptors = new ArrayList<>();
    for (String name : files) {
      if (name.matches("io/ordo/shaded/(v1|rpc)/\\w+\\.class")) {
        Class<?> type = Class.forName(name.replaceFirst("\\.class$", "").replace('/', '.'));
        if (message.isAssignableFrom(type)) {
          Object descriptor = type.getMethod("getDescriptor").invoke(null);
          descriptors.add(
              (String) descriptor.getClass().getMethod("getFullName").invoke(descriptor));
        }
      }
    }
    assertThat(descriptors).isNotEmpty().allMatch(name -> name.matches("ordo\\.(v1|rpc)\\.\\w+"));
  }

  @Test
  void noShadedTypeIsInAPublicSignature() throws ClassNotFoundException {
    List<String> signatures = new ArrayList<>();
    for (String name : files) {
      if (name.endsWith(".class") && !name.startsWith("io/ordo/shaded/")) {
        Class<?> type =
            Class.forName(
                name.replaceFirst("\\.class$", "").replace('/', '.'),
                false,
                getClass().getClassLoader());
        if (isVisible(type.getModifiers())) {
          signatures(type).forEach(signatures::add);
        }
      }
    }
    assertThat(signatures)
        .anyMatch(signature -> signature.contains("io.ordo.Producer.sendAsync("))
        .noneMatch(signature -> signature.contains("io.ordo.shaded."));
  }

  @Test
  void thePomHasNoDependenciesForUsers() throws Exception {
    var pom =
        DocumentBuilderFactory.newInstance()
            .newDocumentBuilder()
            .parse(new File("../client/target/reduced-pom.xml"));
    var xpath = XPathFactory.newInstance().newXPath();
    assertThat(xpath.evaluate("/project/artifactId", pom)).isEqualTo("ordo-client");
    assertThat(
            xpath.evaluate("/project/dependencies/dependency[not(scope = 'test')]/artifactId", pom))
        .isEmpty();
  }

  @Test
  void theNoticeNamesEveryBundledLibrary() throws IOException {
    String notice = read("META-INF/NOTICE");
    assertThat(
            files.stream()
                .filter(name -> name.startsWith("io/ordo/shaded/"))
                .map(name ->
                    name.replaceFirst("(io/ordo/shaded/(google/)?\\w+)/.*", "$1").replace('/', '.'))
                .distinct())
        .isNotEmpty()
        .allMatch(notice::contains);
  }

  private static Stream<String> signatures(Class<?> type) {
    return Stream.of(
            Stream.concat(
                    Stream.ofNullable(type.getGenericSuperclass()),
                    Arrays.stream(type.getGenericInterfaces()))
                .map(Type::getTypeName),
            Arrays.stream(type.getDeclaredFields())
                .filter(field -> isVisible(field.getModifiers()))
                .map(Field::toGenericString),
            Stream.<Executable>concat(
                    Arrays.stream(type.getDeclaredMethods()),
                    Arrays.stream(type.getDeclaredConstructors()))
                .filter(member -> isVisible(member.getModifiers()))
                .map(Executable::toGenericString))
        .flatMap(part -> part);
  }

  private static boolean isVisible(int modifiers) {
    return Modifier.isPublic(modifiers) || Modifier.isProtected(modifiers);
  }

  private static String read(String name) throws IOException {
    try (var in = jar.getInputStream(jar.getEntry(name))) {
      return new String(in.readAllBytes(), UTF_8);
    }
  }
}
