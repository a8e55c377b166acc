package io.ordo;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.google.common.base.Splitter;
import java.io.IOException;
import java.net.URLDecoder;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.Test;

class PayloadsTest {
  @Test
  void aGivenCharsetIsStrictInBothDirections() {
    byte[] latin = "Müller 5 µg\r".getBytes(ISO_8859_1);
    assertThat(OrderItem.of("k", latin).decode(ISO_8859_1)).isEqualTo("Müller 5 µg\r");
    assertThat(Payloads.encode("Müller 5 µg\r", ISO_8859_1)).isEqualTo(latin);
    assertThat(Payloads.encode("", UTF_8)).isEmpty();
    assertRefused(() -> Payloads.decode(latin, UTF_8), "not UTF-8 at byte 1 of 12");
    assertRefused(() -> Payloads.encode("Müller €", ISO_8859_1), "7 of 8");
    assertRefused(() -> Payloads.encode("5 ¥", Charset.forName("windows-31j")), "2 of 3");
  }

  /** The file describes its format. */
  @Test
  void hl7IsReadAndWrittenAsTheSharedVectorsSay() throws IOException {
    for (String line : Files.readAllLines(Path.of("../../../tests/data/hl7-charsets.tsv"))) {
      if (!line.startsWith("#")) {
        List<String> columns = Splitter.on('\t').splitToList(line);
        for (String name : Splitter.on(',').split(columns.get(1))) {
          byte[] payload = order(name, unescaped(columns.get(2), ISO_8859_1)).getBytes(ISO_8859_1);
          check(columns.get(0), name, payload, order(name, unescaped(columns.get(3), UTF_8)));
        }
      }
    }
  }

  @Test
  void whatPrecedesTheHeaderIsKept() {
    String text = "\uFEFF\r\n" + order("UNICODE UTF-8", "Müller").replace('|', '#');
    assertThat(Payloads.decodeHl7(text.getBytes(UTF_8))).isEqualTo(text);
    assertThat(Payloads.encodeHl7(text)).isEqualTo(text.getBytes(UTF_8));
  }

  @Test
  void anUndeclaredSetIsGivenAndNeverGuessed() {
    for (String msh18 : List.of("", "no such set", "UTF-16")) {
      String text = order(msh18, "Müller");
      byte[] latin = text.getBytes(ISO_8859_1);
      assertRefused(() -> Payloads.decodeHl7(latin), "not UTF-8");
      assertThat(Payloads.decodeHl7(latin, ISO_8859_1)).isEqualTo(text);
      assertThat(Payloads.encodeHl7(text, ISO_8859_1)).isEqualTo(latin);
    }
    String declared = order("UNICODE UTF-8", "Müller");
    assertThat(Payloads.decodeHl7(declared.getBytes(UTF_8), ISO_8859_1)).isEqualTo(declared);
  }

  @Test
  void textThatIsHl7IsSentInTheSetOfItsMsh18() {
    String order = order("8859/1", "Müller");
    for (String text : List.of(order, "FHS|^~\\&\rBHS|^~\\&\r" + order)) {
      byte[] latin = text.getBytes(ISO_8859_1);
      assertThat(work(Message.of(text)).payload()).isEqualTo(latin);
      assertThat(OrderItem.of("k", text)).isEqualTo(OrderItem.of("k", latin));
      assertThat(Outcome.complete(text)).isEqualTo(Outcome.complete(latin));
    }
    for (String text : List.of("{\"name\": \"Müller\"}", "MSH-10 of Müller", order("", "Miller"))) {
      assertThat(work(Message.of(text)).payload()).isEqualTo(text.getBytes(UTF_8));
    }
    assertRefused(() -> Message.of(order("", "Müller")), "name the set in MSH-18, or pass bytes");
  }

  @Test
  void withoutASetAStageMayKeepCharactersButNotAddThem() {
    String order = order("", "Müller");
    for (Charset charset : List.of(UTF_8, ISO_8859_1)) {
      Assignment work = work(Message.of(order.getBytes(charset)));
      assertThat(Outcome.complete(order + "NTE|ü").withKey("k").encodedFor(work))
          .isEqualTo(Outcome.complete((order + "NTE|ü").getBytes(charset)).withKey("k"));
      assertThat(Outcome.complete(order + "NTE|µ").encodedFor(work).wire.getRetry().getReason())
          .contains("name the set in MSH-18");
    }
    Assignment declared = work(Message.of(order("8859/1", "Müller")));
    assertThat(List.of(order, order("8859/1", "Ł")))
        .allMatch(text -> Outcome.complete(text).encodedFor(declared).wire.hasRetry());
  }

  @Test
  void aHandlersConversionErrorIsItsReason() {
    Throwable thrown = catchThrowable(() -> Payloads.decode(new byte[] {-1}, UTF_8));
    assertThat(new Log().handlerFailed("test", thrown, false)).contains("not UTF-8 at byte 0");
  }

  @Test
  void hl7ThatDoesNotFitItsSetIsRefused() {
    assertRefused(() -> Payloads.encodeHl7(order("8859/1", "Müller Ł")), "not in windows-1252");
    assertRefused(() -> Payloads.encodeHl7(order("ASCII", "Müller")), "not in US-ASCII");
    assertRefused(() -> Payloads.encodeHl7(order("unknown", "Müller")), "not in US-ASCII");
    byte[] escaped = order("CNS 11643-1992", "\033$)G").getBytes(UTF_8);
    assertRefused(() -> Payloads.decodeHl7(escaped), "escape sequences");
    assertRefused(() -> Payloads.decodeHl7(order("", "Müller").getBytes(UTF_16)), "MSH");
    for (String text : List.of("", "MSH", "MSH\r", "Müller")) {
      assertRefused(() -> Payloads.decodeHl7(text.getBytes(UTF_8)), "MSH");
    }
  }

  private static Assignment work(Message message) {
    return TestMessage.of(message).assignment("test");
  }

  private static String order(String msh18, String name) {
    return "MSH|^~\\&|HIS|%s|LIS|LAB|20260101||ORM^O01|1|P|2.5||||||%s\rPID|1||||%s\r"
        .formatted(name, msh18, name);
  }

  private static String unescaped(String text, Charset charset) {
    return URLDecoder.decode(text.replace("+", "%2B"), charset);
  }

  private static void check(String kind, String name, byte[] payload, String text) {
    switch (kind) {
      case "both" -> {
        check("read", name, payload, text);
        assertThat(Payloads.encodeHl7(text)).as(name).isEqualTo(payload);
      }
      case "read" -> assertThat(Payloads.decodeHl7(payload)).as(name).isEqualTo(text);
      case "unreadable" ->
          assertThatThrownBy(() -> Payloads.decodeHl7(payload), name)
              .isInstanceOf(PayloadTextException.class);
      case "unwritable" ->
          assertThatThrownBy(() -> Payloads.encodeHl7(text), name)
              .isInstanceOf(PayloadTextException.class);
      case "unknown" -> assertThat(Hl7CharsetNames.lookUp(name)).as(name).isNull();
      default -> throw new AssertionError(kind);
    }
  }

  private static void assertRefused(ThrowingCallable call, String why) {
    assertThatThrownBy(call)
        .isInstanceOf(PayloadTextException.class)
        .hasMessageContaining(why)
        .hasMessageNotContaining("ller")
        .hasNoCause();
  }
}
