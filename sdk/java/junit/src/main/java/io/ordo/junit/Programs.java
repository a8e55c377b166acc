package io.ordo.junit;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;

/** Finds the {@code ordo} program. */
final class Programs {
  static final String PROPERTY = "ordo.program";

  private Programs() {}

  /** An empty setting counts as absent. One that names no program is an error. */
  static Path find(String property, Map<String, String> environment) {
    if (property != null && !property.isEmpty()) {
      return executable("the system property " + PROPERTY, property);
    }
    for (String variable : List.of("ORDO_PROGRAM", "ORDO_TEST_PROGRAM")) {
      String value = environment.getOrDefault(variable, "");
      if (!value.isEmpty()) {
        return executable(variable, value);
      }
    }
    for (String directory : environment.getOrDefault("PATH", "").split(File.pathSeparator, -1)) {
      if (!directory.isEmpty() && isExecutable(Path.of(directory, "ordo"))) {
        return Path.of(directory, "ordo").toAbsolutePath();
      }
    }
    throw new IllegalStateException(
        "the program `ordo` is not on the PATH; install it, or give its path in the system property "
            + PROPERTY
            + " or the environment variable ORDO_PROGRAM");
  }

  static Path executable(String setting, String value) {
    Path path = Path.of(value).toAbsolutePath();
    if (!isExecutable(path)) {
      throw new IllegalStateException(
          setting
              + " is \""
              + value
              + "\", which is not an executable file; give the path of `ordo`");
    }
    return path;
  }

  private static boolean isExecutable(Path path) {
    return Files.isRegularFile(path) && Files.isExecutable(path);
  }
}
