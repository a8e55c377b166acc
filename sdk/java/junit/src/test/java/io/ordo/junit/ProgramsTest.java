package io.ordo.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class ProgramsTest {
  @TempDir Path directory;

  @Test
  void thePropertyComesBeforeTheVariablesAndThePath() throws IOException {
    Path a = script("a", "");
    Path b = script("b", "");
    Path onPath = script("ordo", "");
    String path = directory.toString();
    assertEquals(a, Programs.find(a.toString(), Map.of("ORDO_PROGRAM", b.toString())));
    assertEquals(b, Programs.find("", Map.of("ORDO_PROGRAM", b.toString(), "PATH", path)));
    assertEquals(onPath, Programs.find(null, Map.of("ORDO_PROGRAM", "", "PATH", path)));
  }

  @Test
  void aMissingProgramSaysWhatToSet() {
    String path = directory.toString();
    assertFails("ORDO_PROGRAM", () -> Programs.find(null, Map.of("PATH", path)));
    assertFails("ORDO_PROGRAM is \"" + path, () -> Programs.find("", Map.of("ORDO_PROGRAM", path)));
  }

  @Test
  void aServerThatDoesNotStartShowsItsLog() throws IOException {
    Path broken = script("broken", "echo no space left >&2; exit 3");
    assertFails("status 3: no space left", () -> OrdoServer.start(broken));
  }

  private static void assertFails(String part, Executable call) {
    String message = assertThrows(IllegalStateException.class, call).getMessage();
    assertTrue(message.contains(part), message);
  }

  private Path script(String name, String body) throws IOException {
    Path file = Files.writeString(directory.resolve(name), "#!/bin/sh\n" + body + "\n");
    assertTrue(file.toFile().setExecutable(true));
    return file;
  }
}
