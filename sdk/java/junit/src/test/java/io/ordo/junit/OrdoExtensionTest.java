package io.ordo.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class OrdoExtensionTest {
  @RegisterExtension static final OrdoExtension ordo = OrdoExtension.perClass();

  private static OrdoServer first;

  @BeforeAll
  static void remember(OrdoServer server) {
    first = server;
  }

  @AfterAll
  static void theServerOutlivesTestsAndNestedClasses() {
    assertSame(first, ordo.server());
  }

  @Test
  void aRestartKeepsTheDataAndTheAddress(OrdoServer server) {
    server.run("interface", "create", "kept");
    String address = ordo.address();
    server.restart();
    assertEquals(address, ordo.address());
    assertTrue(server.run("interface", "list").contains("kept"));
  }

  @Test
  void aCommandThatFailsThrowsItsError(OrdoServer server) {
    String message =
        assertThrows(IllegalStateException.class, () -> server.run("interface", "show", "absent"))
            .getMessage();
    assertTrue(message.matches("(?s).*exited with status \\d+: .*absent.*"), message);
  }

  @Test
  void theEndOfTheClassStopsTheProcessAndDeletesItsData() {
    List<ProcessHandle> before = ProcessHandle.current().children().toList();
    OrdoExtension extension = OrdoExtension.perClass().program(first.program());
    extension.beforeAll(null);
    OrdoServer server = extension.server();
    ProcessHandle process =
        ProcessHandle.current().children().filter(p -> !before.contains(p)).findAny().orElseThrow();
    List<String> arguments = List.of(process.info().arguments().orElseThrow());
    Path data = Path.of(arguments.get(arguments.indexOf("--dir") + 1));
    assertTrue(Files.isDirectory(data));

    extension.afterAll(null);
    assertFalse(process.isAlive());
    assertFalse(Files.exists(data.getParent()));
    server.close();
    assertThrows(IllegalStateException.class, server::restart);
  }

  @Test
  void aSharedServerOutlivesTheClass() {
    OrdoExtension extension = OrdoExtension.shared();
    extension.beforeAll(null);
    extension.server().run("interface", "create", "shared");
    extension.afterAll(null);
    assertTrue(OrdoExtension.shared().server().run("interface", "list").contains("shared"));
  }

  @Nested
  class InANestedClass {
    @Test
    void theServerIsThatOfTheOuterClass(OrdoServer server) {
      assertSame(first, server);
      assertEquals("127.0.0.1", server.consoleUrl().getHost());
    }
  }
}
