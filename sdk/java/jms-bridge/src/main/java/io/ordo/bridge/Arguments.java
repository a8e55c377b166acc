package io.ordo.bridge;

import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The command line.
 *
 * @param route null for all
 * @param scratchQueue null unless the check connects to the broker
 */
record Arguments(Command command, Path config, String route, String scratchQueue) {
  static final String USAGE =
      """
      Connects JMS queues to an Ordo cluster.

      Usage: java -jar ordo-jms-bridge.jar [run] --config FILE [--check]
             java -jar ordo-jms-bridge.jar --config FILE --check --connect --scratch-queue NAME
             java -jar ordo-jms-bridge.jar init --config FILE [--route NAME]

        run            Run the routes until SIGTERM or SIGINT (the default)
        init           Create and mark the locks, create the fences and the position of each [[send]]
        --config FILE  The configuration, in TOML
        --check        Check the configuration and the files that it names, and exit
        --connect      With --check, also try whether the broker's settings are safe
        --scratch-queue NAME
                       An empty queue for --connect, with the settings of the routes' queues
        --route NAME   Initialize only this route
        -h, --help     Print this help
      """;

  enum Command {
    RUN,
    CHECK,
    INIT,
    HELP
  }

  static Arguments parse(String... arguments) {
    Deque<String> rest = new ArrayDeque<>(List.of(arguments));
    if (rest.contains("--help") || rest.contains("-h")) {
      return new Arguments(Command.HELP, null, null, null);
    }
    boolean init = "init".equals(rest.peek());
    if (init || "run".equals(rest.peek())) {
      rest.remove();
    }
    Map<String, String> options = new HashMap<>();
    while (!rest.isEmpty()) {
      String[] parts = rest.remove().split("=", 2);
      String name = parts[0];
      String value = "";
      if (name.equals("--config") || name.equals(init ? "--route" : "--scratch-queue")) {
        value = parts.length == 2 ? parts[1] : rest.poll();
        if (value == null || value.isEmpty()) {
          throw new ConfigException(name + " needs a value");
        }
      } else if (init || parts.length == 2 || !List.of("--check", "--connect").contains(name)) {
        throw new ConfigException("unexpected argument \"" + name + "\"; see --help");
      }
      if (options.put(name, value) != null) {
        throw new ConfigException(name + " is given twice");
      }
    }
    if (!options.containsKey("--config")) {
      throw new ConfigException("--config FILE is required; see --help");
    }
    String scratchQueue = options.get("--scratch-queue");
    if ((scratchQueue != null || options.containsKey("--connect"))
        && !options.keySet().containsAll(List.of("--check", "--connect", "--scratch-queue"))) {
      throw new ConfigException("use --check, --connect and --scratch-queue NAME together");
    }
    Command run = options.containsKey("--check") ? Command.CHECK : Command.RUN;
    return new Arguments(
        init ? Command.INIT : run,
        Path.of(options.get("--config")),
        options.get("--route"),
        scratchQueue);
  }
}
