package io.ordo;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.util.Arrays;

/**
 * Converts between payloads and text. Nothing is replaced, trimmed or normalized: each method
 * throws a {@link PayloadTextException} instead.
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

  /**
   * Decodes an HL7 v2 message in the character set that its MSH-18 names. If that is none, an
   * unknown one or ASCII, the message must be UTF-8.
   */
  public static String decodeHl7(byte[] payload) {
    return decodeDeclared(payload, Hl7Charset.of(payload, null));
  }

  /** Like {@link #decodeHl7(byte[])}, with the charset to use if MSH-18 names no known set. */
  public static String decodeHl7(byte[] payload, Charset undeclared) {
    return decodeDeclared(
        payload, Hl7Charset.of(payload, requireNonNull(undeclared, "undeclared")));
  }

  /**
   * Encodes an HL7 v2 message in the character set that its MSH-18 names: UTF-8 if that is empty,
   * and ASCII if it is unknown.
   */
  public static byte[] encodeHl7(String text) {
    return encodeDeclared(text, Hl7Charset.of(text, null));
  }

  /** Like {@link #encodeHl7(String)}, with the charset to use if MSH-18 names no known set. */
  public static byte[] encodeHl7(String text, Charset undeclared) {
    return encodeDeclared(text, Hl7Charset.of(text, requireNonNull(undeclared, "undeclared")));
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
