package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.admin.DeadLetter;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.StageConfig;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Phaser;
import org.junit.jupiter.api.Test;

class ExitTest extends SharedServerTest {
  @Test
  void anExitInAHandlerCountsAnAttemptAndDoesNotWaitForTheDrainTimeout() throws Exception {
    String staged = name + "/staged";
    var stage = StageConfig.named(name).maxAttempts(1).build();
    admin.createInterface(staged, InterfaceConfig.builder().stage(stage).build());
    var destination = DestinationConfig.named("default").maxAttempts(1).build();
    admin.createInterface(name, InterfaceConfig.builder().destination(destination).build());
    send(Message.of("x"));
    client.producer().start().send(staged, Message.of("x"));

    Process program =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-cp",
                System.getProperty("java.class.path"),
                Program.class.getName(),
                ordo.address(),
                name)
            .redirectOutput(ProcessBuilder.Redirect.DISCARD)
            .redirectError(ProcessBuilder.Redirect.INHERIT)
            .start();
    try {
      assertThat(program.waitFor()).isEqualTo(7);
    } finally {
      program.destroyForcibly();
    }
    for (String each : new String[] {staged, name}) {
      await()
          .untilAsserted(() ->
              assertThat(admin.listDeadLetters(each).map(DeadLetter::reason))
                  .singleElement()
                  .asString()
                  .contains("System.exit()"));
    }
  }

  /** A worker and a consumer whose handlers both exit. */
  static final class Program {
    private Program() {}

    public static void main(String[] arguments) {
      OrdoClient client = OrdoClient.connect(arguments[0]);
      Runtime.getRuntime().addShutdownHook(new Thread(client::close));
      Phaser both = new Phaser(2);
      Duration never = Duration.ofDays(1);
      client.worker().drainTimeout(never).stage(arguments[1], work -> exit(both)).start();
      client.consumer().closeTimeout(never).start().subscribe(arguments[1], delivery -> exit(both));
    }

    private static Outcome exit(Phaser both) {
      both.arriveAndAwaitAdvance();
      System.exit(7);
      return Outcome.complete();
    }
  }
}
