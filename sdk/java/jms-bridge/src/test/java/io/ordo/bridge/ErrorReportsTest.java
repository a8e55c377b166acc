package io.ordo.bridge;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;

class ErrorReportsTest {
  @Test
  void theReasonIsTheOneThatTheStatusRecognizes() throws IOException {
    Path shared = Path.of("../../../tests/data/error-queue-reason.txt");
    assertThat(ErrorReports.REASON).isEqualTo(Files.readString(shared).strip());
  }
}
