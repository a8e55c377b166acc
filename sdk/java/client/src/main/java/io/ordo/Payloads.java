package io.ordo;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import com.google.common.base.CharMatcher;
import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;

/**
 * Converts between payloads and text. Nothing is replaced, trimmed or normalized: each method
 * throws a {@link PayloadTextException} instead.
 *
 * <p>The JDK's tables of the East Asian sets differ from those of the other clients in some symbols
 * and private-use characters. After {@code ESC ( J}, a yen sign and an overline cannot be written,
 * because their bytes are HL7's delimiters.
 */
public final class Payloads {
  private Payloads() {}

  /** Decodes a payload that must be valid in this charset. */
  public static String decode(byte[] payload, Charset charset) {
    ByteBuffer bytes = ByteBuffer.wrap(payload);
    try {
      return charset.newDecoder().decode(bytes).toString();
    } catch (CharacterCodingException e) {
      throw new PayloadTextException(
          "the payload is not %s at byte %s of %s; decode it with the sender's charset"
              .formatted(charset, bytes.position(), payload.length));
    }
  }

  /** Encodes text, all of whose characters this charset must have. */
  public static byte[] encode(String text, Charset charset) {
    CharBuffer chars = CharBuffer.wrap(text);
    ByteBuffer bytes;
    try {
      bytes = charset.newEncoder().encode(chars);
    } catch (CharacterCodingException e) {
      throw unencodable(text, chars.position(), charset);
    }
    byte[] payload = new byte[bytes.remaining()];
    bytes.get(payload);
    // Some encoders substitute without an error, such as a backslash for the yen sign.
    String read = new String(payload, charset);
    if (!read.equals(text)) {
      throw unencodable(text, Arrays.mismatch(read.toCharArray(), text.toCharArray()), charset);
    }
    return payload;
  }

  /** Returns true if text begins like an HL7 v2 message or batch. */
  public static boolean isHl7(String text) {
    return Hl7Charset.isHl7(text);
  }

  /** Returns true if a payload begins like an HL7 v2 message or batch. */
  public static boolean isHl7(byte[] payload) {
    return isHl7(new String(payload, ISO_8859_1));
  }

  /**
   * Decodes an HL7 v2 message in the character set that its MSH-18 names. If that is none, an
   * unknown one or ASCII, the message must be UTF-8.
   */
  public static String decodeHl7(byte[] payload) {
    return decodeHl7(payload, UTF_8);
  }

  /** Like {@link #decodeHl7(byte[])}, with the charset to use if MSH-18 names no known set. */
  public static String decodeHl7(byte[] payload, Charset undeclared) {
    requireNonNull(undeclared, "undeclared");
    return decodeDeclared(payload, requireNonNullElse(Hl7Charset.of(payload), undeclared));
  }

  /**
   * Encodes an HL7 v2 message in the character set that its MSH-18 names. If that is none or an
   * unknown one, the text must be ASCII.
   */
  public static byte[] encodeHl7(String text) {
    if (Hl7Charset.declaredIn(text) == null && !CharMatcher.ascii().matchesAllOf(text)) {
      throw new PayloadTextException(
          "the text is not in US-ASCII, and MSH-18 names no other known set; name the set in MSH-18,"
              + " or pass bytes");
    }
    return encodeHl7(text, US_ASCII);
  }

  /**
   * Like {@link #encodeHl7(String)}, with the charset to use if MSH-18 names no known set other
   * than ASCII.
   */
  public static byte[] encodeHl7(String text, Charset undeclared) {
    requireNonNull(undeclared, "undeclared");
    return encodeDeclared(text, requireNonNullElse(Hl7Charset.declaredIn(text), undeclared));
  }

  /** Encodes HL7 by its MSH-18, and other text as UTF-8. */
  static ByteString ofText(String text) {
    return isHl7(text) ? ByteString.copyFrom(encodeHl7(text)) : ByteString.copyFromUtf8(text);
  }

  /**
   * Encodes a stage's result, which is HL7. If neither it nor the stage's input names a set, the
   * characters that the input came with keep their bytes.
   */
  static byte[] encodeResult(String text, byte[] input) {
    if (Hl7Charset.declaredIn(text) == null
        && isHl7(input)
        && requireNonNullElse(Hl7Charset.of(input), US_ASCII).equals(US_ASCII)) {
      for (Charset reading : List.of(UTF_8, Hl7CharsetNames.lookUp("cp1252"), ISO_8859_1)) {
        if (hasAllCharacters(input, reading, text)) {
          return encode(text, reading);
        }
      }
    }
    return encodeHl7(text);
  }

  private static boolean hasAllCharacters(byte[] payload, Charset charset, String text) {
    BitSet known = new BitSet();
    try {
      decode(payload, charset).codePoints().forEach(known::set);
    } catch (PayloadTextException e) {
      return false;
    }
    return text.codePoints().allMatch(character -> character < 0x80 || known.get(character));
  }

  private static String decodeDeclared(byte[] payload, Charset charset) {
    String text = decode(payload, charset.equals(US_ASCII) ? UTF_8 : charset);
    // Characters of two bytes would follow, and their halves could pass for delimiters.
    if (text.contains("\033$")) {
      throw new PayloadTextException(
          "the payload switches character sets by escape sequences, which is supported only if"
              + " MSH-18 names a Japanese set; decode it with the sender's charset");
    }
    return Hl7Charset.withAsciiDelimiters(text, charset);
  }

  private static byte[] encodeDeclared(String text, Charset charset) {
    String read = Hl7Charset.withAsciiDelimiters(text, charset);
    if (!read.equals(text)) {
      throw unencodable(text, Arrays.mismatch(read.toCharArray(), text.toCharArray()), charset);
    }
    return encode(text, charset);
  }

  private static PayloadTextException unencodable(String text, int index, Charset charset) {
    return new PayloadTextException(
        "character %s of %s of the text is not in %s; use another charset, for HL7 in MSH-18"
            .formatted(index, text.length(), charset));
  }
}
