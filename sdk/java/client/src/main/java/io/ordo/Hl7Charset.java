package io.ordo;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.US_ASCII;

import com.google.common.base.Splitter;
import java.nio.charset.Charset;
import java.util.List;

/** Finds the character set that MSH-18 names, by the rules of crates/hl7/src/charset.rs. */
final class Hl7Charset {
  /** Sets in which a separator's byte may be part of another character. */
  private static final List<String> MULTIBYTE =
      List.of("ISO-2022-JP-2", "windows-31j", "GB18030", "BIG-5");

  /** UTF-8's byte order mark, read as ISO 8859-1. */
  private static final String MARK = "ï»¿";

  private Hl7Charset() {}

  /** Returns the set that a payload's MSH-18 names, or null if that is none or unknown. */
  static Charset of(byte[] payload) {
    String header = header(new String(payload, ISO_8859_1));
    if (!header.chars().allMatch(c -> c >= ' ' && c <= '~')) {
      byte[] bytes = header.getBytes(ISO_8859_1);
      for (String reading : MULTIBYTE) {
        Charset found = Hl7CharsetNames.lookUp(reading);
        Charset said = found == null ? null : declared(names(bytes, found));
        if (said != null && said.equals(declared(names(bytes, said)))) {
          return said;
        }
      }
    }
    return declared(names(header));
  }

  /** Returns the set that a text's MSH-18 names, or null if that is none, unknown or ASCII. */
  static Charset declaredIn(String text) {
    Charset declared = declared(names(header(text)));
    return US_ASCII.equals(declared) ? null : declared;
  }

  /** Returns true if the header begins with MSH, a field separator and an encoding character. */
  static boolean isHl7(String message) {
    int start = headerStart(message);
    return hasMsh(message, start) && isPunctuation(message, start + 4);
  }

  private static String header(String message) {
    int start = headerStart(message);
    if (!hasMsh(message, start)) {
      throw new PayloadTextException(
          "the payload does not begin with MSH and a field separator, so it has no MSH-18; convert"
              + " it with a given charset");
    }
    return message.substring(start, lineEnd(message, start));
  }

  /** Skips blanks, byte order marks and the headers of a batch. */
  private static int headerStart(String message) {
    int start = 0;
    while (start < message.length()) {
      if ("\r\n \t\uFEFF".indexOf(message.charAt(start)) >= 0) {
        start++;
      } else if (message.startsWith(MARK, start)) {
        start += MARK.length();
      } else if (message.startsWith("FHS", start) || message.startsWith("BHS", start)) {
        start = lineEnd(message, start);
      } else {
        break;
      }
    }
    return start;
  }

  private static int lineEnd(String message, int start) {
    int end = start;
    while (end < message.length() && message.charAt(end) != '\r' && message.charAt(end) != '\n') {
      end++;
    }
    return end;
  }

  private static boolean hasMsh(String message, int start) {
    return message.startsWith("MSH", start) && isPunctuation(message, start + 3);
  }

  private static boolean isPunctuation(String message, int index) {
    char found = index < message.length() ? message.charAt(index) : ' ';
    return found > ' ' && found <= '~' && !Character.isLetterOrDigit(found);
  }

  private static List<String> names(byte[] header, Charset charset) {
    return names(withAsciiDelimiters(new String(header, charset), charset));
  }

  /** Returns the repetitions of MSH-18 that are not empty. */
  private static List<String> names(String header) {
    List<String> fields =
        header.length() < 4
            ? List.of()
            : Splitter.on(header.charAt(3)).limit(19).splitToList(header);
    if (fields.size() < 18) {
      return List.of();
    }
    String msh2 = fields.get(1);
    char repetition = msh2.length() > 1 && msh2.charAt(1) < 0x80 ? msh2.charAt(1) : '~';
    return Splitter.on(repetition)
        .limit(17)
        .splitToStream(fields.get(17))
        .filter(name -> !Hl7CharsetNames.key(name).isEmpty())
        .toList();
  }

  /**
   * Prefers a set that is reached by escapes, then the first beyond ASCII. Null if none is known.
   */
  private static Charset declared(List<String> names) {
    Charset best = null;
    for (String name : names) {
      Charset charset = Hl7CharsetNames.lookUp(name);
      if (charset != null && (best == null || rank(charset) > rank(best))) {
        best = charset;
      }
    }
    return best;
  }

  private static int rank(Charset charset) {
    return switch (charset.name()) {
      case "US-ASCII" -> 0;
      case "ISO-2022-JP" -> 2;
      case "ISO-2022-JP-2" -> 3;
      default -> 1;
    };
  }

  /** Restores HL7's delimiters: after ESC ( J, their bytes are a yen sign and an overline. */
  static String withAsciiDelimiters(String text, Charset charset) {
    return charset.name().startsWith("ISO-2022-JP")
        ? text.replace('¥', '\\').replace('‾', '~')
        : text;
  }
}
