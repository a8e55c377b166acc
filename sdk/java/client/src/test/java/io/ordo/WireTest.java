package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;

import io.grpc.Metadata;
import io.grpc.Status;
import java.nio.channels.ClosedChannelException;
import java.security.cert.CertificateException;
import java.sql.SQLException;
import java.util.EnumSet;
import javax.net.ssl.SSLException;
import ordo.v1.Common;
import ordo.v1.DeliveryOuterClass;
import org.junit.jupiter.api.Test;

class WireTest {
  @Test
  void everyReasonOfTheProtocolHasAConstant() {
    for (Common.Reason reason : EnumSet.complementOf(EnumSet.of(Common.Reason.UNRECOGNIZED))) {
      assertThat(Reason.of(reason.getNumber()).protocolName()).isEqualTo(reason.name());
    }
    for (DeliveryOuterClass.SkipReason reason :
        EnumSet.complementOf(EnumSet.of(DeliveryOuterClass.SkipReason.UNRECOGNIZED))) {
      assertThat(SkipReason.of(reason.getNumber()).protocolName()).isEqualTo(reason.name());
    }
    assertThat(Reason.of("REASON_OF_A_NEWER_SERVER")).isEqualTo(Reason.UNRECOGNIZED);
    assertThat(SkipReason.of(9999)).isEqualTo(SkipReason.UNRECOGNIZED);
  }

  @Test
  void aConnectionThatBreaksDuringTheHandshakeIsNoProblemOfCredentials() {
    Status broken =
        Status.UNAVAILABLE.withCause(
            new SSLException("write failed", new ClosedChannelException()));
    Status untrusted =
        Status.UNAVAILABLE.withCause(new SSLException("untrusted", new CertificateException()));
    assertThat(Refusal.ofStatus("a:1", broken, new Metadata()).isAboutCredentials()).isFalse();
    assertThat(Refusal.ofStatus("a:1", untrusted, new Metadata()).isAboutCredentials()).isTrue();
  }

  @Test
  void aReasonIsTruncatedBetweenCharacters() {
    assertThat(Wire.reason("x" + "é".repeat(600))).isEqualTo("x" + "é".repeat(511));
    assertThat(Wire.reason(null)).isEmpty();
  }

  /** The expected key is the result of the formula in docs/reference/protocol.md. */
  @Test
  void aTestMessageHasTheIdempotencyKeyThatANodeWouldSend() {
    Assignment work = TestMessage.of(Message.of("a")).sequence(7).assignment("validate");
    assertThat(work.interfaceId()).hasToString("098f6bcd-4621-3373-8ade-4e832627b4f6");
    assertThat(work.idempotencyKey()).hasToString("4079cbef-2a50-578e-ad35-b78352222ac1");
  }

  @Test
  void contentsAndTextsOfExceptionsAreNotShown() {
    assertThat(Message.of("secret").withKey("secret").withHeader("h", "secret").toString())
        .doesNotContain("secret");
    assertThat(Outcome.complete("secret").toString()).doesNotContain("secret");
    assertThat(
            Log.withoutText(new IllegalStateException("secret", new ArithmeticException("secret"))))
        .contains("IllegalStateException", "ArithmeticException", "WireTest")
        .doesNotContain("secret");
  }

  @Test
  void aReasonNamesTheFirstValidSqlState() {
    var driver = new SQLException("secret", "23505");
    var wrapped = new IllegalStateException(new SQLException("secret", "secret", driver));
    assertThat(new Log().handlerFailed("here", wrapped, false))
        .isEqualTo("the handler threw java.lang.IllegalStateException (SQLSTATE 23505)");
  }
}
